"""Tests for the environment variables and shell helpers of build steps."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Any

import pytest

from builder.execution.deps import ResolvedDependencies
from builder.execution.environment import (
    BuildPaths,
    build_environment,
    build_search_path,
    epoch_to_release,
    release_to_epoch,
    render_prelude,
)
from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from hart.metafiles import Metadata
from hart.target import Target
from tests.support.builder.workshop import Workshop


def make_package(text: str, directory: str, **metadata: Any) -> InstalledPackage:
    ident = Ident.parse(text)
    return InstalledPackage(
        ident=ident,
        path=Path(directory),
        metadata=Metadata(ident=ident, target=Target.X86_64_LINUX, **metadata),
    )


def make_dependencies(**groups: tuple[InstalledPackage, ...]) -> ResolvedDependencies:
    return ResolvedDependencies(
        **{**dict.fromkeys(("build", "run", "build_closure", "run_closure"), ()), **groups}
    )


ZLIB = make_package(
    "core/zlib/1.3/20260101000000",
    "/hab/pkgs/core/zlib/1.3/20260101000000",
    ld_run_path=("/z/lib",),
    cflags="-I/z/include",
    ldflags="-L/z/lib",
)
GCC = make_package(
    "core/gcc/9/20260101000001", "/hab/pkgs/core/gcc/9/20260101000001", path=("/g/bin",)
)
SH = make_package("core/bash/5/20260101000002", "/b", path=("/b/bin", "/g/bin"))
PATHS = BuildPaths(
    prefix=Path("/hab/pkgs/me/web/1/20260101000000"),
    destdir=Path("/w/out"),
    src=Path("/w/src"),
    sources=Path("/w/sources"),
    plan_dir=Path("/plan"),
    context_dir=Path("/plan"),
    home=Path("/w/home"),
    tmp=Path("/w/tmp"),
)
WEB = Ident("me", "web", "1", "20260101000000")


def test_search_path_order() -> None:
    """The package's own directories come first, then its dependencies', then the host's.

    Duplicates keep their first position, and relative host entries are dropped.
    """
    deps = make_dependencies(build=(GCC,), run=(SH,), build_closure=(GCC, ZLIB), run_closure=(SH,))
    assert (
        build_search_path([Path("/own/bin")], deps, host="/usr/bin::.:/b/bin")
        == "/own/bin:/g/bin:/b/bin:/usr/bin"
    )


def test_environment_has_build_variables_but_no_caller_variables() -> None:
    """Only PATH is inherited from the host. Tokens, keys and proxies are not."""
    environ = build_environment(
        WEB, "x86_64-linux", PATHS, make_dependencies(run=(ZLIB,)), host_path="/bin", jobs=3
    )
    assert environ["out"] == "/w/out/hab/pkgs/me/web/1/20260101000000"
    assert environ["destdir"] + environ["prefix"] == environ["out"]
    # This is WEB's release timestamp, 2026-01-01, in epoch seconds.
    assert environ["SOURCE_DATE_EPOCH"] == "1767225600"
    assert environ["CFLAGS"] == "-I/z/include"
    assert environ["LD_RUN_PATH"] == "/z/lib"
    assert environ["HOME"] == "/w/home"
    assert not [name for name in environ if name.startswith(("STEAD", "HAB", "http"))]


def test_release_timestamp_converts_to_and_from_epoch_seconds() -> None:
    assert epoch_to_release(0) == "19700101000000"
    assert release_to_epoch("20260101000000") == 1767225600
    assert epoch_to_release(release_to_epoch("20991231235959")) == "20991231235959"


def test_pkg_path_for_finds_direct_dependencies_by_any_part_of_the_ident() -> None:
    text = render_prelude(make_dependencies(build=(GCC,), run=(ZLIB,)), Path("/build/steps"))

    def run_pkg_path_for(name: str) -> tuple[int, str]:
        result = subprocess.run(
            ["sh", "-c", f"{text}\npkg_path_for {name}"],
            capture_output=True,
            text=True,
            check=False,
        )
        return result.returncode, result.stdout.strip()

    for name in ("zlib", "core/zlib", "zlib/1.3", "core/zlib/1.3/20260101000000"):
        assert run_pkg_path_for(name) == (0, str(ZLIB.path))
    assert run_pkg_path_for("gcc") == (0, str(GCC.path))
    # The helper exits with 1 for a partial name and for a package that is not a dependency.
    assert run_pkg_path_for("lib")[0] == 1
    assert run_pkg_path_for("bash")[0] == 1


APPLY_PATCH = 'echo faulty >code; git apply "$plan_dir/fix.patch"; mkdir -p "$out"; cp code "$out/"'


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("plan.toml", f"[package]\nname = 'a'\nversion = '1'\n[steps]\ninstall = '{APPLY_PATCH}'"),
        (
            "plan.sh",
            (
                "pkg_name=a\npkg_version=1\ndo_build() { :; }\n"
                f'do_install() {{ cd "$HAB_CACHE_SRC_PATH"; {APPLY_PATCH}; }}'
            ),
        ),
    ],
    ids=["toml", "shell"],
)
def test_git_applies_a_patch_when_the_root_is_inside_a_checkout(tmp_path, file, text):
    """If Git found the enclosing repository, `git apply` would silently skip the patch."""
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    workshop = Workshop(tmp_path)
    patch = "diff --git a/code b/code\n--- a/code\n+++ b/code\n@@ -1 +1 @@\n-faulty\n+fixed\n"
    built = workshop.build(workshop.plan(text, file=file, fix_dot_patch=patch), sandbox=False)
    assert (workshop.install(built).path / "code").read_text() == "fixed\n"
