"""Tests for `stead pkg header`, `hash`, `sign`, `verify` and `info`.

An artifact is a signed `.hart` package file. An origin is a publisher with its own signing keys. An
error's `next` attribute is the hint shown to the user.
"""

from __future__ import annotations

import base64
import hashlib
import json
import lzma
import os
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

import stead
from hart.artifact import checksum, sign_bytes
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache, parse_key
from hart.root import Root
from steadlib.errors import (
    FormatError,
    NotFoundError,
    SteadError,
    StorageError,
    TrustError,
    UsageError,
)
from tests.support.errors import raises_error
from tests.support.packages.building import EVIL_KEY, KEY, ident, make_artifact, metadata
from tests.support.paths import VECTORS

HABITAT_ARTIFACT = VECTORS / "hart" / "happyhumans-possums-8.1.4-20160427165340-x86_64-linux.hart"


@pytest.fixture(autouse=True)
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> KeyCache:
    """Provide the commands' key cache, with key pairs for the origins `acme` and `evil`."""
    for name in ("STEAD_ORIGIN", "HAB_ORIGIN", "STEAD_KEYS", "HAB_CACHE_KEY_PATH"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("STEAD_ROOT", str(tmp_path / "root"))
    cache = KeyCache(tmp_path / "root" / "cache" / "keys")
    for key in (KEY, EVIL_KEY):
        cache.store_pair(key)
    return cache


def run(*args: str | Path, stdin: str | bytes = "") -> Result:
    """Run a `stead pkg` command in-process and re-raise any SteadError."""
    result = CliRunner().invoke(stead.command_tree(), ["pkg", *map(str, args)], input=stdin)
    if isinstance(result.exception, SteadError):
        raise result.exception
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


@pytest.mark.parametrize("command", ["header", "hash"])
def test_package_name_instead_of_a_file_suggests_pkg_path(command: str) -> None:
    """Other package tools accept a name here, so users are likely to try one."""
    with pytest.raises(NotFoundError, match="no such file") as caught:
        run(command, "core/redis")
    assert (
        caught.value.next
        == "specify a .hart file; to locate an installed package, run stead pkg path core/redis"
    )
    with raises_error("not_found", thing="results/web.hart") as caught:
        run(command, "results/web.hart")
    assert not caught.value.next


def test_header_shows_the_four_values_of_a_signed_file() -> None:
    """The fields use Habitat's names. The signing key does not have to be trusted."""
    output = json.loads(run("header", HABITAT_ARTIFACT, "--json").stdout)
    signature = HABITAT_ARTIFACT.read_bytes().split(b"\n")[3].decode()
    assert output == {
        "package": str(HABITAT_ARTIFACT),
        "format_version": "HART-1",
        "key_name": "happyhumans-20160424223347",
        "hash_type": "BLAKE2b",
        "signature_raw": signature,
    }
    assert f"signature_raw   {signature}" in run("header", HABITAT_ARTIFACT).stdout


def test_header_rejects_anything_but_a_signed_file(tmp_path: Path) -> None:
    with pytest.raises(NotFoundError):
        run("header", tmp_path / "missing")
    with pytest.raises(SteadError, match="directory"):
        run("header", tmp_path)
    with pytest.raises(FormatError, match="line 2"):
        run("header", VECTORS / "hart" / "bogus_and_corrupt.hart")


def test_hash_prints_checksum_and_path() -> None:
    """The checksum matches the depot's, and the output format matches `b2sum`."""
    assert (
        run("hash", HABITAT_ARTIFACT).stdout
        == f"74d368d3642721b5045929845f6a1146fad50c7ecab7ab547603965e45a29a82  {HABITAT_ARTIFACT}\n"
    )


def test_hash_reads_file_names_from_standard_input(tmp_path: Path) -> None:
    """Each line is one name, which may contain spaces or invalid UTF-8."""
    paths = [tmp_path / "a b", tmp_path / os.fsdecode(b"caf\xe9")]
    for path in paths:
        path.write_bytes(b"content")
    digest = hashlib.blake2b(b"content", digest_size=32).hexdigest()
    stdin = b"".join(os.fsencode(path) + b"\n" for path in paths)
    assert run("hash", stdin=stdin).stdout_bytes == b"".join(
        digest.encode() + b"  " + os.fsencode(path) + b"\n" for path in paths
    )
    assert json.loads(run("hash", "--json", stdin=stdin).stdout) == [
        {"path": str(path), "blake2b": digest} for path in paths
    ]
    with pytest.raises(UsageError, match="NUL"):
        run("hash", stdin=b"a\0b\0")


def test_sign_makes_a_file_that_verify_accepts(tmp_path: Path, cache: KeyCache) -> None:
    """Any file can be signed. The origin's latest key is used."""
    (tmp_path / "list").write_bytes(b"any file")
    run("sign", "--origin", "acme", tmp_path / "list", tmp_path / "list.signed")
    assert (tmp_path / "list.signed").read_bytes() == sign_bytes(
        b"any file", cache.latest_secret("acme")
    )
    output = json.loads(run("verify", tmp_path / "list.signed", "--json").stdout)
    assert output == {
        "file": str(tmp_path / "list.signed"),
        "signed_by": str(KEY.key),
        "fingerprint": KEY.fingerprint,
        "payload_blake2b": hashlib.blake2b(b"any file", digest_size=32).hexdigest(),
        "package": None,
    }


def test_sign_takes_the_origin_from_the_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """HAB_ORIGIN works as in Habitat. If no origin is set, the error suggests --origin."""
    (tmp_path / "list").write_bytes(b"any file")
    with pytest.raises(UsageError) as caught:
        run("sign", tmp_path / "list", tmp_path / "out")
    assert "--origin" in caught.value.next
    monkeypatch.setenv("HAB_ORIGIN", "evil")
    run("sign", tmp_path / "list", tmp_path / "out")
    assert str(EVIL_KEY.key).encode() in (tmp_path / "out").read_bytes()


def test_failed_sign_creates_no_output_file(tmp_path: Path) -> None:
    for origin, error_type in (
        # The causes are a missing key, a missing input file and an invalid origin name.
        ("stranger", NotFoundError),
        ("acme", NotFoundError),
        ("Acme", FormatError),
    ):
        with pytest.raises(error_type):
            run("sign", "--origin", origin, tmp_path / "missing", tmp_path / "out")
    assert not (tmp_path / "out").exists()


def test_verify_accepts_habitats_artifact(cache: KeyCache) -> None:
    with raises_error("not_found", thing="public key happyhumans-20160424223347"):
        run("verify", HABITAT_ARTIFACT)
    cache.store(parse_key((VECTORS / "keys" / "happyhumans-20160424223347.pub").read_bytes()))
    assert (
        json.loads(run("verify", HABITAT_ARTIFACT, "--json").stdout)["package"]
        == "happyhumans/possums/8.1.4/20160427165340"
    )


def test_verify_refuses_a_changed_artifact(tmp_path: Path) -> None:
    path = make_artifact(tmp_path, metadata(ident()))
    assert json.loads(run("verify", path, "--json").stdout)["package"] == str(ident())
    data = bytearray(path.read_bytes())
    data[-1] ^= 1
    path.write_bytes(data)
    with pytest.raises(TrustError, match="corrupt or was tampered with"):
        run("verify", path)


def test_verify_refuses_a_package_that_another_origin_signed(tmp_path: Path) -> None:
    """A key is trusted only for its own origin, regardless of the file's name."""
    for name in ("", "innocent.txt"):
        directory = tmp_path / f"d{name}"
        directory.mkdir()
        path = make_artifact(directory, metadata(ident()), key=EVIL_KEY, name=name)
        with raises_error(
            "trust", thing="package acme/web/1.0/20260102030405", reason="foreign_origin"
        ):
            run("verify", path)


def test_verify_refuses_a_hart_file_without_a_package(tmp_path: Path) -> None:
    """The same bytes under another name are just a signed file."""
    for payload in (b"no package", lzma.compress(b"no package")):
        signed = sign_bytes(payload, KEY)
        (tmp_path / "x.hart").write_bytes(signed)
        (tmp_path / "x.signed").write_bytes(signed)
        with pytest.raises(FormatError):
            run("verify", tmp_path / "x.hart")
        assert json.loads(run("verify", tmp_path / "x.signed", "--json").stdout)["package"] is None


def test_verify_of_a_missing_file_or_package_is_an_error(tmp_path: Path) -> None:
    """The error depends on whether the argument looks like a path or an ident."""
    for missing in ("missing.hart", "missing", tmp_path / "missing", "acme/web"):
        with pytest.raises(NotFoundError):
            run("verify", missing)
    with pytest.raises(FormatError):
        run("verify", "acme/web/1/2/3")


@pytest.mark.parametrize("command", [["verify"], ["info"], ["sign", "--origin", "acme"]])
def test_pipes_and_directories_are_rejected(command: list[str], tmp_path: Path) -> None:
    """These commands read the input twice, which a pipe does not support.

    For a directory, "no such file" would be misleading.
    """
    os.mkfifo(tmp_path / "pipe")
    out = [tmp_path / "out"] if "sign" in command else []
    for source in (tmp_path / "pipe", tmp_path):
        with pytest.raises(FormatError, match="is not a regular file"):
            run(*command, source, *out)
    assert not (tmp_path / "out").exists()


def test_a_file_name_that_is_too_long_is_an_error(tmp_path: Path) -> None:
    for name in ("a" * 300, tmp_path / ("a" * 300)):
        with pytest.raises(StorageError, match="file name too long"):
            run("verify", name)


def test_a_directory_named_like_an_ident_does_not_hide_the_package(
    tmp_path: Path, cache: KeyCache, monkeypatch: pytest.MonkeyPatch
) -> None:
    InstalledTree(Root(tmp_path / "root")).install(
        make_artifact(tmp_path, metadata(ident())), cache.public
    )
    (tmp_path / "acme" / "web").mkdir(parents=True)
    monkeypatch.chdir(tmp_path)
    # The installed package is verified, and its list of problems is empty.
    assert json.loads(run("verify", "acme/web", "--json").stdout) == []


def test_signing_onto_a_directory_reports_the_destination_path(tmp_path: Path) -> None:
    """The name of the temporary file would mean nothing to the user."""
    (tmp_path / "list").write_bytes(b"any file")
    (tmp_path / "out").mkdir()
    with pytest.raises(StorageError) as caught:
        run("sign", "--origin", "acme", tmp_path / "list", tmp_path / "out")
    # `thing` is the subject of the error message.
    assert (caught.value.thing, caught.value.cause) == (str(tmp_path / "out"), "is a directory")


def test_verify_of_an_installed_package_compares_every_file(
    tmp_path: Path, cache: KeyCache
) -> None:
    """Files are compared with the package's signed checksum list."""
    tree = InstalledTree(Root(tmp_path / "root"))
    package = tree.install(make_artifact(tmp_path, metadata(ident())), cache.public)
    result = run("verify", "acme/web", "--json")
    assert json.loads(result.stdout) == []
    assert "all files match" in run("verify", "acme/web").stderr
    (package.path / "bin" / "run").chmod(0o755)
    (package.path / "bin" / "run").write_bytes(b"#!/bin/sh\nevil\n")
    result = CliRunner().invoke(stead.command_tree(), ["pkg", "verify", "acme/web", "--json"])
    assert isinstance(result.exception, TrustError)
    assert [row["path"] for row in json.loads(result.stdout)] == ["bin/run"]


def test_info_shows_the_metadata_of_an_artifact(tmp_path: Path) -> None:
    """The fields use Habitat's names. `info` skips verification, so unknown keys work too."""
    dependency = ident("glibc", "2.27")
    path = make_artifact(
        tmp_path,
        metadata(
            ident(), [dependency], svc_user="acme", default_config="port = 1\n", is_service=True
        ),
    )
    output = json.loads(run("info", path, "--json").stdout)
    assert (
        output["ident"],
        output["origin"],
        output["name"],
        output["version"],
        output["release"],
    ) == (
        str(ident()),
        "acme",
        "web",
        "1.0",
        ident().release,
    )
    assert output["key_name"] == str(KEY.key)
    assert base64.b64decode(output["signature_raw"]) == base64.b64decode(
        path.read_bytes().split(b"\n")[3]
    )
    assert output["checksum"] == checksum(path)
    assert output["deps"] == output["tdeps"] == [str(dependency)]
    assert (output["svc_user"], output["is_a_service"], output["config"]) == (
        "acme",
        True,
        "port = 1\n",
    )
    assert f"deps            {dependency}" in run("info", path).stdout


def test_info_rejects_a_file_that_is_not_a_package(tmp_path: Path) -> None:
    (tmp_path / "x").write_bytes(sign_bytes(b"something", KEY))
    (tmp_path / "y").write_bytes(b"something")
    for path in (tmp_path / "x", tmp_path / "y"):
        with pytest.raises(FormatError):
            run("info", path)
    with pytest.raises(NotFoundError):
        run("info", tmp_path / "missing")


def test_invalid_arguments_print_usage() -> None:
    for args in (
        ["header"],
        ["sign", "a"],
        ["verify"],
        ["info"],
        ["header", "a", "b"],
        ["info", "--nonsense", "a"],
    ):
        result = run(*args)
        assert result.exit_code == 2
        assert "Usage:" in result.stderr
