"""Tests for stripping secrets from files before they are packaged."""

from __future__ import annotations

import pytest

from builder.steps.secret_removal.public_part import extract_public_content

PEM = "-----BEGIN {}-----\nMIIEowIBAAKCAQEAx7Jd\n"
UNCHANGED = "same"
# Maps a file's path and content to the packaged content. None means that the file is excluded.
FILES = {
    (
        ".env",
        "# DB_PASSWORD=old\nA=hi\nexport DB_PASSWORD='a\nb'\nDB=postgres://a:b@db/x\nTOKEN_TTL=60\n",
    ): "A=hi\nTOKEN_TTL=60\n",
    (
        ".env",
        # Empty values, public browser variables and placeholders are not secrets.
        "# settings\nGREETING=hi\nAPI_KEY=\nVITE_MAP_KEY=pk.123\nURL=https://${TOKEN}@example.org\n",
    ): UNCHANGED,
    (
        ".env",
        (
            f"A=hi\nPAYMENT=sk_live_{'a1B2' * 6}\nCERT='{PEM.format('PRIVATE KEY')}'\n"
            "SIGNING_PASSPHRASE=word\nSALT=abc\n"
        ),
    ): "A=hi\n",
    (".env.example", "DB_PASSWORD=change-me\n"): UNCHANGED,
    (
        "requirements.txt",
        "--index-url https://me:word@pypi.example.org/simple\na==1\n",
    ): "--index-url https://pypi.example.org/simple\na==1\n",
    (
        "docker-compose.yml",
        "services:\n  db:\n    environment:\n      POSTGRES_PASSWORD: word\n",
    ): None,
    (
        "compose.yaml",
        "services:\n  db:\n    environment:\n      - POSTGRES_PASSWORD=${PASSWORD:?}\n",
    ): UNCHANGED,
    (".npmrc", "//registry.example.org/:_authToken=0123456789\n"): None,
    (
        ".npmrc",
        "legacy-peer-deps=true\n//registry.example.org/:_authToken=${NPM_TOKEN}\n",
    ): UNCHANGED,
    (
        "config/secrets.yml",
        "production:\n  secret_key_base: <%= ENV['SECRET_KEY_BASE'] %>\n",
    ): UNCHANGED,
    ("config/secrets.yml", "development:\n  stripe: abc\n"): None,
    (
        ".mvn/settings.xml",
        "<servers>\n<server><id>a</id><password>word</password></server></servers>",
    ): None,
    (
        ".mvn/settings.xml",
        "<servers><server><id>a</id><password>${env.WORD}</password></server></servers>",
    ): UNCHANGED,
    ("auth.json", '{"http-basic": {"repo.example.org": {"username": "a", "password": "b"}}}'): None,
    ("infra/.terraform/terraform.tfstate", "{}"): None,
    ("certs/ca.pem", PEM.format("CERTIFICATE")): UNCHANGED,
    ("certs/server.pem", PEM.format("CERTIFICATE") + PEM.format("PRIVATE KEY")): None,
    ("deploy/production", PEM.format("OPENSSH PRIVATE KEY")): None,
    ("app.p12", "\1\2"): None,
    ("lang/password.txt", "Hi @FULLNAME@!\n\nYour password : @PASSWORD@\n"): UNCHANGED,
    (
        "email/reset_password.txt",
        "Dear {{ user.name }},\n\n{{ url_for('reset', token=token, _external=True) }}\n",
    ): UNCHANGED,
    (
        "email/reset_password.txt",
        "Dear {{ user.name }},\n\nhttps://example.org/?token=0123456789\n",
    ): None,
    ("password.txt", "word\n"): None,
    ("password.txt", "@USER@\npassword: word\n"): None,
    ("k8s/db.yaml", "apiVersion: v1\nkind: Secret\nstringData:\n  a: b\n"): None,
    # A password among the application's own defaults is kept.
    ("config/default.json", '{"greeting": "hi", "password": "postgres"}'): UNCHANGED,
}


@pytest.mark.parametrize(("file", "text"), FILES, ids=str)
def test_only_public_content_is_packaged(file: str, text: str) -> None:
    expected = FILES[file, text]
    content = extract_public_content(file.split("/"), text.encode())
    if expected is None:
        assert content is None
    elif expected == UNCHANGED:
        assert content == text.encode()
    else:
        assert content == expected.encode()
