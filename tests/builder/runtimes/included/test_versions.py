"""Which program of this host becomes a runtime."""

from __future__ import annotations

from pathlib import Path

import pytest

from builder.runtimes.included.versions import choose_program_version
from builder.source.scheme import FetchContext
from hart.ident import Ident
from hart.target import Target, host_target
from steadlib.errors import NotFoundError


def test_the_program_that_a_version_manager_starts_is_packaged(tmp_path: Path) -> None:
    """Its own one starts another version where the steps run."""
    shim = tmp_path / "php"
    shim.write_text("#!/bin/sh\n[ $1 = --version ] && echo PHP 8.2.1 || echo /real/php\n")
    shim.chmod(0o755)
    around = FetchContext(plan_dir=tmp_path, cache=tmp_path, environ={"PATH": str(tmp_path)})
    assert choose_program_version(Ident("included", "php"), around).executable == "/real/php"


def test_a_version_that_a_version_manager_has_need_not_be_the_active_one(tmp_path: Path) -> None:
    """Its own programs on PATH only start that."""
    other = tmp_path / "versions/8.9.1/bin/php"
    for file, version in {tmp_path / "shims/php": "8.8.1", other: "8.9.1"}.items():
        file.parent.mkdir(parents=True)
        file.write_text(f"#!/bin/sh\necho PHP {version}\n")
        file.chmod(0o755)
    around = FetchContext(plan_dir=tmp_path, cache=tmp_path, environ={"PATH": f"{tmp_path}/shims"})
    assert choose_program_version(Ident("included", "php", "8.9"), around).executable == str(other)


def test_a_copy_of_a_program_is_for_such_a_machine_only(tmp_path: Path) -> None:
    (other,) = (
        target
        for target in (Target.parse("x86_64-linux"), Target.parse("aarch64-linux"))
        if target != host_target()
    )
    around = FetchContext(plan_dir=tmp_path, cache=tmp_path, environ={"PATH": "/bin"}, target=other)
    with pytest.raises(
        NotFoundError,
        match=(
            f"php for {other}: cannot be cross-compiled, because it is copied from the build host"
        ),
    ):
        choose_program_version(Ident("included", "php"), around)
