"""Tests for finding the host programs and user accounts that an exported container image needs."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from builder.outputs.export.host import (
    build_account_entries,
    find_called_programs,
    find_extension_versions,
    find_probe_programs,
    find_required_programs,
)
from hart.installed.tree import InstalledPackage


@pytest.mark.parametrize(
    ("script", "programs"),
    [
        (b"#!/bin/sh\nexec 2>&1\nexec node {{pkg.path}}/server.js\n", {"/bin/sh", "node"}),
        (b"#!/bin/sh\nexec MODE=fast  PORT=1 python3 -m http.server\n", {"/bin/sh", "python3"}),
        (b'#!/bin/sh\nexec {{pkg.path}}/bin/web\nexec "$x"\n', {"/bin/sh"}),
        (b"#!/usr/bin/env bash\n", {"/usr/bin/env", "bash"}),
        (b'#!{{pkgPathFor "core/bash"}}/bin/bash\n', set()),
        (b"\x7fELF\x02", set()),
    ],
)
def test_programs_that_a_script_calls_are_found(script: bytes, programs: set[str]) -> None:
    """Paths from a template or a variable are not host programs, and binaries are skipped."""
    assert find_called_programs(script) == programs


@pytest.mark.parametrize(
    ("command", "programs"),
    [
        ("curl -fsS http://127.0.0.1:{{cfg.port}}/", {"curl"}),
        ("PGUSER=x pg_isready -q && test -s data/ok || exit 1", {"pg_isready", "test"}),
        ("if redis-cli ping | grep -q PONG; then exit 0; fi", {"redis-cli", "grep"}),
        ("{{pkg.path}}/bin/web --check", set()),
        ("/usr/bin/nc -z localhost 80", {"/usr/bin/nc"}),
    ],
)
def test_programs_of_probes_are_found(command: str, programs: set[str]) -> None:
    assert (
        find_probe_programs(
            f"[health]\nexec = {json.dumps(command)}\n[ready]\ntcp = '127.0.0.1:80'\n"
        )
        == programs
    )
    assert find_probe_programs("") == set()


def test_first_non_root_service_user_gets_uid_42() -> None:
    passwd, group = build_account_entries(["root", "redis", "redis", "web"])
    assert passwd.data is not None
    # Compare names and UIDs. The default service user `hab` is always added.
    assert [line.split(":")[0:3:2] for line in passwd.data.decode().split()] == [
        ["root", "0"],
        ["redis", "42"],
        ["web", "43"],
        ["hab", "44"],
    ]
    assert group.data is not None
    assert b"redis:x:42:\n" in group.data


def test_python_versions_are_read_from_extension_module_names(tmp_path: Path) -> None:
    for name in (
        "a.cpython-311-x86_64-linux-gnu.so",
        "b.cpython-312-x86_64-linux-gnu.so",
        "c.abi3.so",
    ):
        (tmp_path / name).write_bytes(b"\x7fELF")
    (tmp_path / "d.cpython-39-x86_64-linux-gnu.so").write_text("not compiled")
    assert find_extension_versions([cast(InstalledPackage, SimpleNamespace(path=tmp_path))]) == {
        "3.11",
        "3.12",
    }


def test_bundled_interpreter_satisfies_only_its_own_package(tmp_path: Path) -> None:
    """The interpreter is not on the PATH of other packages."""
    packages = []
    for name in ("own", "host"):
        for file in ("hooks/run", "python/bin/python3" if name == "own" else "share/x"):
            (tmp_path / name / file).parent.mkdir(parents=True)
            (tmp_path / name / file).write_text("#!/bin/sh\nexec python3 app.py\n")
        path = (f"{tmp_path}/own/python/bin",) if name == "own" else ()
        packages.append(
            SimpleNamespace(
                path=tmp_path / name,
                metadata=SimpleNamespace(path=(), runtime_path=path, service=None),
            )
        )
    with_python, without_python = cast("list[InstalledPackage]", packages)
    assert find_required_programs([with_python], tmp_path) == {"/bin/sh"}
    assert find_required_programs([with_python, without_python], tmp_path) == {"/bin/sh", "python3"}
