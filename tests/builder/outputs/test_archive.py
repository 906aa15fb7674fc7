"""Tests for converting artifacts between Habitat's archive format and Stead's.

A `Workshop` builds and installs packages in a temporary Stead root directory.
"""

from __future__ import annotations

import pytest

from builder.outputs.archive import convert
from hart.archive.package_format import PackageFormat
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from steadlib.errors import UsageError
from tests.support.builder.workshop import Workshop
from tests.support.errors import raises_error
from tests.support.packages.building import EVIL_KEY, KEY, ident, make_artifact, metadata

LINKED = """
[package]
name = "linked"
version = "1"

[steps]
install = '''
mkdir -p "$out/bin" "$out/share"
printf '#!/bin/sh\\n' >"$out/bin/run"; chmod +x "$out/bin/run"
ln "$out/bin/run" "$out/bin/twin"
ln -s ../bin/run "$out/share/link"
head -c 9000000 /dev/zero >"$out/share/large"
'''
"""


@pytest.mark.slow
def test_round_trip_conversion_is_byte_identical(tmp_path):
    workshop = Workshop(tmp_path)
    built = workshop.build(workshop.plan(LINKED), compression=0)
    converted, round_tripped = tmp_path / "ours.hart", tmp_path / "back.hart"
    assert convert(built.path, converted, PackageFormat.STEAD, workshop.keys) == built.ident
    convert(converted, round_tripped, PackageFormat.HABITAT, workshop.keys, level=0)
    assert round_tripped.read_bytes() == built.path.read_bytes()
    assert converted.read_bytes().startswith(b"HART-2\n")
    tree = InstalledTree(Root(tmp_path / "other"))
    assert tree.verify(tree.install(converted, workshop.keys.public), workshop.keys.public) == []
    # The conversions leave no temporary files.
    assert {path.name for path in tmp_path.iterdir()} == {
        "root",
        "keys",
        "results",
        "plan",
        "ours.hart",
        "back.hart",
        "other",
    }


@pytest.mark.parametrize("file_with_root_path", ["", "bin/run", "share/large"])
def test_direct_build_matches_converted_artifact(tmp_path, file_with_root_path):
    """Stead's format is packed before the builder knows whether the package is relocatable."""
    workshop = Workshop(tmp_path)
    extra_command = (
        f"""printf '%s/pkgs/' '{workshop.root.path}' >>"$out/{file_with_root_path}"\n"""
        if file_with_root_path
        else ""
    )
    plan = workshop.plan(LINKED.removesuffix("'''\n") + extra_command + "'''\n")
    built = workshop.build(plan, compression=1, formats=(PackageFormat.HABITAT,))
    convert(built.path, tmp_path / "converted", PackageFormat.STEAD, workshop.keys, level=1)
    built.path.unlink()
    rebuilt = workshop.build(plan, compression=1, formats=(PackageFormat.STEAD,))
    assert rebuilt.path.read_bytes() == (tmp_path / "converted").read_bytes()
    # A package that contains its root's path cannot be installed under another root.
    is_relocatable = not file_with_root_path
    assert built.artifact.relocatable is is_relocatable
    assert rebuilt.artifact.relocatable is is_relocatable


def test_conversion_requires_new_format_secret_key_and_existing_directory(tmp_path):
    workshop = Workshop(tmp_path)
    built = workshop.build(workshop.plan(LINKED), compression=0)
    with raises_error("usage", reason="same_format"):
        convert(built.path, tmp_path / "x", PackageFormat.HABITAT, workshop.keys)
    public = KeyCache(tmp_path / "public")
    public.path.mkdir()
    public.store(workshop.keys.latest_public("acme"))
    with raises_error("not_found", thing="secret signing key of acme"):
        convert(built.path, tmp_path / "x", PackageFormat.STEAD, public)
    assert not (tmp_path / "x").exists()
    with raises_error("not_found", thing=f"{tmp_path}/none"):
        convert(built.path, tmp_path / "none/x", PackageFormat.STEAD, workshop.keys)


@pytest.fixture
def keys(tmp_path):
    cache = KeyCache(tmp_path / "keys")
    cache.path.mkdir(mode=0o700)
    for key in (KEY, EVIL_KEY):
        cache.store_pair(key)
    return cache


def test_a_package_that_another_origin_signed_is_not_signed_again(tmp_path, keys):
    """Re-signing would make an untrusted package appear to come from its claimed origin."""
    with raises_error("trust", reason="foreign_origin"):
        convert(
            make_artifact(tmp_path, metadata(ident()), key=EVIL_KEY),
            tmp_path / "x",
            PackageFormat.STEAD,
            keys,
        )


@pytest.mark.parametrize(("time", "is_accepted"), [(1_700_000_000, True), (1_600_000_000, False)])
def test_bytecode_that_would_become_invalid_is_refused(tmp_path, keys, time, is_accepted):
    """Habitat's format keeps each file's mtime, but Stead's does not.

    Python would recompile stale bytecode, and a service that runs as root would overwrite it.
    """
    # A .pyc header holds a magic number, flags and the source's mtime. `make_artifact` gives every
    # file the mtime 1_700_000_000, so only that value is valid.
    bytecode = b"\xa7\r\r\n" + bytes(4) + time.to_bytes(4, "little")
    artifact = make_artifact(
        tmp_path, metadata(ident()), {"lib/a.py": b"", "lib/__pycache__/a.pyc": bytecode}
    )
    if is_accepted:
        convert(artifact, tmp_path / "x", PackageFormat.STEAD, keys)
    else:
        with pytest.raises(UsageError, match=r"does not preserve: lib/__pycache__/a\.pyc"):
            convert(artifact, tmp_path / "x", PackageFormat.STEAD, keys)
    assert (tmp_path / "x").exists() == is_accepted
