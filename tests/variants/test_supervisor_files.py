"""Tests for operator-written files with unusual encodings, line endings and punctuation.

Each variant (a "form") must either parse like the clean file or be rejected with the cause. To
cover a new type of file, add it to FILES. The samples contain "für alle" so that their encoding
matters. REFUSED maps each form that may be rejected to the expected cause.
"""

from __future__ import annotations

import io
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import pytest
from msgspec import structs
from msgspec.structs import replace

import stead
from depot.cli.account import read_password
from depot.client.download_closure import parse_package_list
from hart.checks.core.check_file import read_checks
from hart.config.layers import host_layers
from hart.ident import Ident
from hart.keys.format import generate_signing_pair, parse_key
from hart.toml import loads
from steadlib.cli.file_arguments import read_argument_text, read_host_file
from steadlib.errors import FormatError, SteadError
from steadlib.files import read_text
from steadlib.limits import CHECK_FILE_MAX
from steadlib.server.tls import TlsFiles
from steadlib.text import decode_secret_line
from supervisor.cli.configuration.config import read_body
from supervisor.cli.configuration.config_secret import read_secret
from supervisor.cli.host.join_with import read_token
from supervisor.cli.rules_file import read_rules_file
from supervisor.gossip.discovery.watchfile import PeerFileSource, parse_lines
from supervisor.model.host_file.host_plan import parse
from supervisor.model.storage.spec_store import SpecDir
from supervisor.ring.admission.core.rules import read_rules
from supervisor.ring.admission.core.tokens import JoinToken
from tests.support.variants.forms import generate_forms
from tests.support.variants.refusals import REFUSED
from tests.support.variants.saved_file import ParseResult, SavedFile


def load_config(folder: Path) -> ParseResult:
    """Parse the input of `stead config apply`."""
    return loads(read_body(str(folder / "web.toml")), thing="web.toml"), []


def load_host_file(folder: Path) -> ParseResult:
    """Parse the input of `stead apply`."""
    return parse(read_host_file(str(folder / "host.toml")), thing="host.toml"), []


def load_join_rules(folder: Path) -> ParseResult:
    result = read_rules(read_rules_file(str(folder / "rules.toml")), subject="rules.toml")
    return [replace(rule, line=0) for rule in result.hosts], []


def load_secret(folder: Path) -> ParseResult:
    return decode_secret_line((folder / "password").read_bytes(), "password"), []


def load_peers(folder: Path) -> ParseResult:
    """Parse the file given to `--peer-watch-file`."""
    text, read_error = PeerFileSource(folder / "peers", print)._read()
    addresses, line_errors = parse_lines(text)
    if read_error or line_errors:
        raise FormatError("peers", "; ".join(filter(None, (read_error, *line_errors))))
    return addresses, []


def load_key(folder: Path) -> ParseResult:
    """Parse a ring or origin key, as an import or an upload with `--pubfile` does."""
    return parse_key((folder / "acme.pub").read_bytes()), []


def load_user_toml(folder: Path) -> ParseResult:
    """Parse a service's host-specific configuration overrides."""
    return host_layers(Ident("acme", "web"), "", "web", {}, folder / "user.toml")[-1][1], []


def load_spec(folder: Path) -> ParseResult:
    """Parse a service spec, which users and configuration management tools may write."""
    result = SpecDir(folder).read_changes()
    if result.errors:
        raise FormatError("web.spec", result.errors["web"])
    return result.specs, []


def load_package_list(folder: Path) -> ParseResult:
    """Parse the input of `stead pkg download --file`."""
    name = next(path.name for path in folder.iterdir())
    return parse_package_list(
        (folder / name).read_bytes(), name, channel="stable", target="x86_64-linux"
    ), []


def load_checks(folder: Path) -> ParseResult:
    """Parse the input of `stead verify --file`."""
    result = read_checks(
        read_text(folder / "site.checks.toml", limit=CHECK_FILE_MAX), thing="site.checks.toml"
    )
    return [structs.replace(check, line=0) for check in result.checks], []


def load_certificate(folder: Path) -> ParseResult:
    """Load the TLS certificate of a depot or gateway."""
    return TlsFiles(certificate=folder / "site.pem", key=folder / "key").create_context(), []


FILES: Final = (
    SavedFile(
        name="peers",
        text="# für alle\n10.0.0.1\nweb.example.org:9638 # the first one\n\n[2001:db8::1]:9638\n",
        read=load_peers,
    ),
    SavedFile(
        name="acme.pub",
        text=generate_signing_pair("acme", "20260101000000", bytes(32))
        .public.text()
        .replace("\n\n", "\nfür alle\n"),
        read=load_key,
    ),
    SavedFile(
        name="user.toml", text='port = 8080  # für alle\ntitle = "x y"\n', read=load_user_toml
    ),
    SavedFile(
        name="web.spec", text='ident = "acme/web"  # für alle\ngroup = "default"\n', read=load_spec
    ),
    SavedFile(
        name="packages.txt",
        text="# für alle\nacme/web\nacme/redis/7.0 # the old one\n",
        read=load_package_list,
    ),
    SavedFile(
        name="packages.toml",
        text='# für alle\n[[x86_64-linux]]\nchannel = "stable"\npackages = ["acme/web"]\n',
        read=load_package_list,
    ),
    SavedFile(name="site.checks.toml", text='[http]  # für alle\n"/" = 200\n', read=load_checks),
    SavedFile(name="web.toml", text='port = 8080  # für alle\ntitle = "x y"\n', read=load_config),
    SavedFile(
        name="host.toml",
        text='[service.web]  # für alle\nident = "acme/web"\n',
        read=load_host_file,
    ),
    SavedFile(
        name="rules.toml",
        text='[[host]]  # für alle\naccount = "123456789012"\nrole = "stead-host"\n',
        read=load_join_rules,
    ),
)
OPENSSL_COMMAND: Final = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -keyout key "
    "-out site.pem"
)
PASSWORD: Final = " gehört uns "
BY_NAME: Final = {file.name: file for file in FILES}


@pytest.mark.parametrize(
    ("name", "form"), [(file.name, form) for file in FILES for form, _ in generate_forms(file.text)]
)
def test_variant_parses_like_the_clean_file_or_is_rejected_with_the_cause(
    name: str, form: str, tmp_path: Path
) -> None:
    file = BY_NAME[name]
    clean, result = (
        file.save_and_parse(tmp_path / "clean", file.text.encode()),
        file.save_and_parse(tmp_path / "saved", dict(generate_forms(file.text))[form]),
    )
    assert not isinstance(clean, SteadError), clean
    if isinstance(result, SteadError):
        assert form in REFUSED, result
        assert REFUSED[form] in str(result)
    else:
        assert result == clean


@pytest.mark.parametrize(
    ("read", "text"),
    [
        (lambda path: read_body(path).decode(), "port = 8080\n"),
        (lambda path: read_host_file(path).decode(), "[service.web]\n"),
        (read_rules_file, '[[host]]\naccount = "123456789012"\nrole = "stead-host"\n'),
        (read_secret, "x y"),
        (lambda path: read_argument_text(path, limit=CHECK_FILE_MAX), '[http]\n"/" = 200\n'),
    ],
)
def test_file_argument_can_be_a_pipe(read: Callable[[str], str], text: str) -> None:
    """Process substitution passes a pipe, as in `stead apply <(sops -d host.toml)`."""
    reader, writer = os.pipe()
    os.write(writer, text.encode())
    os.close(writer)
    try:
        assert read(f"/dev/fd/{reader}") == text
    finally:
        os.close(reader)


@pytest.mark.skipif(shutil.which("openssl") is None, reason="needs the openssl program")
def test_a_saved_certificate_is_used_or_refused_with_the_cause(tmp_path: Path) -> None:
    subprocess.run(
        [*OPENSSL_COMMAND.split(), "-subj", "/CN=x"], cwd=tmp_path, check=True, capture_output=True
    )
    private_key, text = (
        (tmp_path / "key").read_text(),
        f"# für alle\n{(tmp_path / 'site.pem').read_text()}",
    )
    file = SavedFile(
        name="site.pem", text=text, read=load_certificate, other_files={"key": private_key}
    )
    for form, data in generate_forms(text):
        result = file.save_and_parse(tmp_path / form, data)
        if isinstance(result, SteadError):
            assert {**REFUSED, "line ends of old Macs": "classic Mac OS"}[form] in str(result)


def load_depot_password(folder: Path) -> ParseResult:
    """Read a password from stdin, as `stead depot login` and `stead depot password` do."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            sys, "stdin", io.TextIOWrapper(io.BytesIO((folder / "password").read_bytes()))
        )
        return read_password(""), []


@pytest.mark.parametrize("read", [load_secret, load_depot_password])
@pytest.mark.parametrize(
    "form", ["byte order mark", "UTF-16", "UTF-16 without a mark", "Latin-1", "Windows line ends"]
)
def test_password_is_decoded_exactly_or_rejected(
    form: str, read: Callable[[Path], ParseResult], tmp_path: Path
) -> None:
    """Whitespace is part of the password, except for one trailing newline."""
    result = SavedFile(name="password", text=PASSWORD, read=read).save_and_parse(
        tmp_path, dict(generate_forms(f"{PASSWORD}\n"))[form]
    )
    if form in ("byte order mark", "Windows line ends"):
        assert result == (PASSWORD, [])
    else:
        assert isinstance(result, SteadError)
        assert "is not UTF-8" in str(result)


@pytest.mark.parametrize(
    ("encoding", "cause"),
    [("utf-8", ""), ("utf-8-sig", ""), ("utf-16", "is not UTF-8"), ("utf-16-le", "is not UTF-8")],
)
def test_a_join_token_is_read_as_it_was_saved_or_refused_with_the_cause(
    encoding: str, cause: str, tmp_path: Path
) -> None:
    """The error message must not reveal any part of the token."""
    token, file = JoinToken("prod", "ab" * 16, bytes(16)), tmp_path / "token"
    file.write_bytes(f"{token.text()}\r\n".encode(encoding))
    if not cause:
        assert read_token(str(file), {}) == token
        return
    with pytest.raises(FormatError, match=cause) as caught:
        read_token(str(file), {})
    assert "abab" not in str(caught.value)


def test_file_upload_rejects_a_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """For `.`, the error must be about the directory and not about its empty file name."""
    monkeypatch.chdir(tmp_path)
    with pytest.raises(SteadError, match="is a directory"):
        stead.run(["file", "upload", "web.default", "."])
