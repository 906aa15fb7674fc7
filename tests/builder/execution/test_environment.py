"""The environment of the steps."""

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


def package(text: str, place: str, **metadata: Any) -> InstalledPackage:
    ident = Ident.parse(text)
    return InstalledPackage(
        ident=ident,
        path=Path(place),
        metadata=Metadata(ident=ident, target=Target.X86_64_LINUX, **metadata),
    )


def deps_of(**groups: tuple[InstalledPackage, ...]) -> ResolvedDependencies:
    return ResolvedDependencies(
        **{**dict.fromkeys(("build", "run", "build_closure", "run_closure"), ()), **groups}
    )


ZLIB = package(
    "core/zlib/1.3/20260101000000",
    "/hab/pkgs/core/zlib/1.3/20260101000000",
    ld_run_path=("/z/lib",),
    cflags="-I/z/include",
    ldflags="-L/z/lib",
)
GCC = package("core/gcc/9/20260101000001", "/hab/pkgs/core/gcc/9/20260101000001", path=("/g/bin",))
SH = package("core/bash/5/20260101000002", "/b", path=("/b/bin", "/g/bin"))
PLACES = BuildPaths(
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


def test_path_is_own_then_build_then_run_then_closures_then_host() -> None:
    """Each directory once, at its first place; host entries that are not absolute are dropped."""
    deps = deps_of(build=(GCC,), run=(SH,), build_closure=(GCC, ZLIB), run_closure=(SH,))
    assert (
        build_search_path([Path("/own/bin")], deps, "/usr/bin::.:/b/bin")
        == "/own/bin:/g/bin:/b/bin:/usr/bin"
    )


def test_the_environment_holds_nothing_of_the_callers() -> None:
    """Only the host's PATH comes from outside: no token, no key, no proxy."""
    environ = build_environment(
        WEB, "x86_64-linux", PLACES, deps_of(run=(ZLIB,)), host_path="/bin", jobs=3
    )
    assert environ["out"] == "/w/out/hab/pkgs/me/web/1/20260101000000"
    assert environ["destdir"] + environ["prefix"] == environ["out"]
    assert environ["SOURCE_DATE_EPOCH"] == "1767225600"
    assert environ["CFLAGS"] == "-I/z/include"
    assert environ["LD_RUN_PATH"] == "/z/lib"
    assert environ["HOME"] == "/w/home"
    assert not [name for name in environ if name.startswith(("STEAD", "HAB", "http"))]


def test_a_release_is_a_time() -> None:
    """14 digits and seconds convert into each other."""
    assert epoch_to_release(0) == "19700101000000"
    assert release_to_epoch("20260101000000") == 1767225600
    assert epoch_to_release(release_to_epoch("20991231235959")) == "20991231235959"


def test_pkg_path_for_finds_direct_dependencies_by_any_part_of_the_ident() -> None:
    """As in plan.sh; what is not a direct dependency is an error."""
    text = render_prelude(deps_of(build=(GCC,), run=(ZLIB,)), Path("/build/steps"))

    def ask(name: str) -> tuple[int, str]:
        done = subprocess.run(
            ["sh", "-c", f"{text}\npkg_path_for {name}"],
            capture_output=True,
            text=True,
            check=False,
        )
        return done.returncode, done.stdout.strip()

    for name in ("zlib", "core/zlib", "zlib/1.3", "core/zlib/1.3/20260101000000"):
        assert ask(name) == (0, str(ZLIB.path))
    assert ask("gcc") == (0, str(GCC.path))
    assert ask("lib")[0] == 1
    assert ask("bash")[0] == 1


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
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    workshop = Workshop(tmp_path)
    patch = "diff --git a/code b/code\n--- a/code\n+++ b/code\n@@ -1 +1 @@\n-faulty\n+fixed\n"
    built = workshop.build(workshop.plan(text, file=file, fix_dot_patch=patch), sandbox=False)
    assert (workshop.install(built).path / "code").read_text() == "fixed\n"
