"""The files of operators in all forms in which people save them. For a new kind of file, add it to
FILES.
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
from steadlib.cli.file_arguments import read_argument_text
from steadlib.errors import FormatError, SteadError
from steadlib.files import read_text
from steadlib.limits import CHECK_FILE_MAX
from steadlib.server.tls import TlsFiles
from steadlib.text import decode_secret_line
from supervisor.cli.configuration.config import read_body
from supervisor.cli.configuration.config_secret import read_secret
from supervisor.cli.host.host_file import read_host_file
from supervisor.cli.host.host_plan import parse
from supervisor.cli.host.join_with import read_token
from supervisor.cli.rules_file import read_rules_file
from supervisor.gossip.discovery.watchfile import PeerFileSource, parse_lines
from supervisor.model.storage.spec_store import SpecDir
from supervisor.ring.admission.core.rules import read_rules
from supervisor.ring.admission.core.tokens import JoinToken
from tests.support.variants.forms import forms
from tests.support.variants.refusals import REFUSED
from tests.support.variants.saved_file import Answer, SavedFile


def config(folder: Path) -> Answer:
    """Of `stead config apply`."""
    return loads(read_body(str(folder / "web.toml")), thing="web.toml"), []


def host(folder: Path) -> Answer:
    """Of `stead apply`."""
    return parse(read_host_file(str(folder / "host.toml")), thing="host.toml"), []


def join_rules(folder: Path) -> Answer:
    found = read_rules(read_rules_file(str(folder / "rules.toml")), subject="rules.toml")
    return [replace(rule, line=0) for rule in found.hosts], []


def secret(folder: Path) -> Answer:
    return decode_secret_line((folder / "password").read_bytes(), "password"), []


def peers(folder: Path) -> Answer:
    """Of `--peer-watch-file`."""
    text, trouble = PeerFileSource(folder / "peers", print)._read()
    found, wrong = parse_lines(text)
    if trouble or wrong:
        raise FormatError("peers", "; ".join(filter(None, (trouble, *wrong))))
    return found, []


def key(folder: Path) -> Answer:
    """Of a ring or an origin, as it is imported, and uploaded with `--pubfile`."""
    return parse_key((folder / "acme.pub").read_bytes()), []


def user_toml(folder: Path) -> Answer:
    """What an operator writes for one service on this host."""
    return host_layers(Ident("acme", "web"), "", "web", {}, folder / "user.toml")[-1][1], []


def spec(folder: Path) -> Answer:
    """A service's spec file, which people and configuration management also write."""
    found = SpecDir(folder).read_changes()
    if found.errors:
        raise FormatError("web.spec", found.errors["web"])
    return found.specs, []


def packages(folder: Path) -> Answer:
    """Of `stead pkg download --file`."""
    name = next(path.name for path in folder.iterdir())
    return parse_package_list(
        (folder / name).read_bytes(), name, channel="stable", target="x86_64-linux"
    ), []


def check_file(folder: Path) -> Answer:
    """Of `stead verify --file`."""
    found = read_checks(
        read_text(folder / "site.checks.toml", limit=CHECK_FILE_MAX), thing="site.checks.toml"
    )
    return [structs.replace(check, line=0) for check in found.checks], []


def certificate(folder: Path) -> Answer:
    """Of depots and gateways."""
    return TlsFiles(certificate=folder / "site.pem", key=folder / "key").create_context(), []


FILES: Final = (
    SavedFile(
        name="peers",
        text="# für alle\n10.0.0.1\nweb.example.org:9638 # the first one\n\n[2001:db8::1]:9638\n",
        read=peers,
    ),
    SavedFile(
        name="acme.pub",
        text=generate_signing_pair("acme", "20260101000000", bytes(32))
        .public.text()
        .replace("\n\n", "\nfür alle\n"),
        read=key,
    ),
    SavedFile(name="user.toml", text='port = 8080  # für alle\ntitle = "x y"\n', read=user_toml),
    SavedFile(
        name="web.spec", text='ident = "acme/web"  # für alle\ngroup = "default"\n', read=spec
    ),
    SavedFile(
        name="packages.txt",
        text="# für alle\nacme/web\nacme/redis/7.0 # the old one\n",
        read=packages,
    ),
    SavedFile(
        name="packages.toml",
        text='# für alle\n[[x86_64-linux]]\nchannel = "stable"\npackages = ["acme/web"]\n',
        read=packages,
    ),
    SavedFile(name="site.checks.toml", text='[http]  # für alle\n"/" = 200\n', read=check_file),
    SavedFile(name="web.toml", text='port = 8080  # für alle\ntitle = "x y"\n', read=config),
    SavedFile(name="host.toml", text='[service.web]  # für alle\nident = "acme/web"\n', read=host),
    SavedFile(
        name="rules.toml",
        text='[[host]]  # für alle\naccount = "123456789012"\nrole = "stead-host"\n',
        read=join_rules,
    ),
)
CERTIFICATE: Final = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -keyout key "
    "-out site.pem"
)
PASSWORD: Final = "gehört uns"
BY_NAME: Final = {file.name: file for file in FILES}


@pytest.mark.parametrize(
    ("name", "form"), [(file.name, form) for file in FILES for form, _ in forms(file.text)]
)
def test_a_saved_file_means_the_same_or_is_refused_with_the_cause(
    name: str, form: str, tmp_path: Path
) -> None:
    file = BY_NAME[name]
    clean, found = (
        file.answer(tmp_path / "clean", file.text.encode()),
        file.answer(tmp_path / "saved", dict(forms(file.text))[form]),
    )
    assert not isinstance(clean, SteadError), clean
    if isinstance(found, SteadError):
        assert form in REFUSED, found
        assert REFUSED[form] in str(found)
    else:
        assert found == clean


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
def test_a_file_of_a_command_can_be_a_pipe(read: Callable[[str], str], text: str) -> None:
    """As of `stead apply <(sops -d host.toml)`."""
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
        [*CERTIFICATE.split(), "-subj", "/CN=x"], cwd=tmp_path, check=True, capture_output=True
    )
    key, text = (tmp_path / "key").read_text(), f"# für alle\n{(tmp_path / 'site.pem').read_text()}"
    file = SavedFile(name="site.pem", text=text, read=certificate, beside={"key": key})
    for form, data in forms(text):
        found = file.answer(tmp_path / form, data)
        if isinstance(found, SteadError):
            assert {**REFUSED, "line ends of old Macs": "classic Mac OS"}[form] in str(found)


def depot_password(folder: Path) -> Answer:
    """Of `stead depot login` and `stead depot password`, from standard input."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            sys, "stdin", io.TextIOWrapper(io.BytesIO((folder / "password").read_bytes()))
        )
        return read_password(""), []


@pytest.mark.parametrize("read", [secret, depot_password])
@pytest.mark.parametrize(
    "form", ["byte order mark", "UTF-16", "UTF-16 without a mark", "Latin-1", "Windows line ends"]
)
def test_a_password_is_what_its_author_sees_or_refused(
    form: str, read: Callable[[Path], Answer], tmp_path: Path
) -> None:
    """Its blanks and line ends are its own, but for one line end at the end."""
    found = SavedFile(name="password", text=PASSWORD, read=read).answer(
        tmp_path, dict(forms(f"{PASSWORD}\n"))[form]
    )
    assert "is not UTF-8" in str(found) if isinstance(found, SteadError) else found[0] == PASSWORD


@pytest.mark.parametrize(
    ("encoding", "cause"),
    [("utf-8", ""), ("utf-8-sig", ""), ("utf-16", "is not UTF-8"), ("utf-16-le", "is not UTF-8")],
)
def test_a_join_token_is_read_as_it_was_saved_or_refused_with_the_cause(
    encoding: str, cause: str, tmp_path: Path
) -> None:
    """The error has no part of it."""
    token, file = JoinToken("prod", "ab" * 16, bytes(16)), tmp_path / "token"
    file.write_bytes(f"{token.text()}\r\n".encode(encoding))
    if not cause:
        assert read_token(str(file), {}) == token
        return
    with pytest.raises(FormatError, match=cause) as caught:
        read_token(str(file), {})
    assert "abab" not in str(caught.value)


def test_a_folder_is_no_file_of_a_group(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also the present one, which has no name to complain about."""
    monkeypatch.chdir(tmp_path)
    with pytest.raises(SteadError, match="is a directory"):
        stead.run(["file", "upload", "web.default", "."])
