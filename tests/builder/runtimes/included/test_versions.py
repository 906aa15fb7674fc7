"""Tests for choosing which executable on the build host is packaged as a runtime."""

from __future__ import annotations

from pathlib import Path

import pytest

from builder.runtimes.included.versions import choose_program_version
from builder.source.scheme import FetchContext
from hart.ident import Ident
from hart.target import Target, host_target
from steadlib.errors import NotFoundError


def test_version_manager_shim_is_resolved_to_the_real_executable(tmp_path: Path) -> None:
    """In the build directory, the shim might start a different version."""
    shim = tmp_path / "php"
    shim.write_text("#!/bin/sh\n[ $1 = --version ] && echo PHP 8.2.1 || echo /real/php\n")
    shim.chmod(0o755)
    context = FetchContext(plan_dir=tmp_path, cache=tmp_path, environ={"PATH": str(tmp_path)})
    assert choose_program_version(Ident("included", "php"), context).executable == "/real/php"


def test_inactive_version_of_a_version_manager_can_be_selected(tmp_path: Path) -> None:
    """The shims on PATH start only the active version."""
    other = tmp_path / "versions/8.9.1/bin/php"
    for file, version in {tmp_path / "shims/php": "8.8.1", other: "8.9.1"}.items():
        file.parent.mkdir(parents=True)
        file.write_text(f"#!/bin/sh\necho PHP {version}\n")
        file.chmod(0o755)
    context = FetchContext(plan_dir=tmp_path, cache=tmp_path, environ={"PATH": f"{tmp_path}/shims"})
    assert choose_program_version(Ident("included", "php", "8.9"), context).executable == str(other)


def test_runtime_copied_from_the_host_cannot_be_cross_compiled(tmp_path: Path) -> None:
    (other,) = (
        target
        for target in (Target.parse("x86_64-linux"), Target.parse("aarch64-linux"))
        if target != host_target()
    )
    context = FetchContext(
        plan_dir=tmp_path, cache=tmp_path, environ={"PATH": "/bin"}, target=other
    )
    with pytest.raises(
        NotFoundError,
        match=(
            f"php for {other} cannot be cross-compiled, because it is copied from the build host"
        ),
    ):
        choose_program_version(Ident("included", "php"), context)
