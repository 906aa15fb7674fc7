"""Tests for building packages for another CPU architecture.

A `Workshop` builds and installs packages in a temporary Stead root directory.

An error's `next` is its suggested next step.
"""

from __future__ import annotations

import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from builder.execution.cross_compilation import host
from builder.execution.cross_compilation.core.toolchain import ARCHITECTURES
from steadlib.errors import BuildError, ConflictError
from tests.support.builder.targets import FOREIGN_TARGET, HOST_TARGET
from tests.support.builder.workshop import HOST_ENV, RELEASE, Workshop
from tests.support.errors import raises_error

PLAN = """
    [package]
    name = "tool"
    version = "1"
    [build]
    network = false
    [steps]
    build = 'echo "for $pkg_target: $GOARCH"'
    check = "false"
    install = 'mkdir "$out/bin" && cp /bin/true "$out/bin/tool"'
    """


@pytest.fixture
def workshop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Workshop:
    """Return a workshop that targets a foreign architecture and has no emulator for it."""
    monkeypatch.setattr(host, "EMULATORS", tmp_path)
    cross_workshop = Workshop(tmp_path)
    cross_workshop.options = replace(cross_workshop.options, target=FOREIGN_TARGET)
    return cross_workshop


def test_cross_build_records_target_and_warns_about_host_binaries(
    workshop: Workshop, capsys: pytest.CaptureFixture[str]
) -> None:
    """The plan wrongly packages the host's /bin/true, and its check step would fail if it ran."""
    built = workshop.build(workshop.plan(PLAN))
    assert built.path.name == f"acme-tool-1-{RELEASE}-{FOREIGN_TARGET}.hart"
    assert workshop.metafiles(built)["TARGET"].decode().strip() == FOREIGN_TARGET
    assert built.logs is not None
    assert (
        built.logs / "01-build.log"
    ).read_text() == f"for {FOREIGN_TARGET}: {ARCHITECTURES[FOREIGN_TARGET].go}\n"
    stderr = capsys.readouterr().err
    assert (
        f"the package targets {FOREIGN_TARGET}, "
        "but these files were built for another architecture: "
        f"bin/tool ({ARCHITECTURES[HOST_TARGET].python})" in stderr
    )
    assert f"check      skipped: this host cannot run programs for {FOREIGN_TARGET}" in stderr
    with raises_error("usage", reason="other_target") as caught:
        workshop.install(built)
    assert (
        caught.value.next
        == f"stead pkg install acme/tool, or build it: stead pkg build --target {HOST_TARGET}"
    )


def test_one_release_can_be_built_for_both_targets(workshop: Workshop) -> None:
    # A native build runs the check step and does not define GOARCH.
    plan_dir = workshop.plan(PLAN.replace('"false"', '"true"').replace("$GOARCH", ""))
    paths = {
        workshop.build(plan_dir, target=target).path.name
        for target in (HOST_TARGET, FOREIGN_TARGET)
    }
    assert paths == {f"acme-tool-1-{RELEASE}-{target}.hart" for target in ARCHITECTURES}


def test_dependency_for_foreign_target_is_rejected(workshop: Workshop) -> None:
    plan_dir = workshop.plan('[package]\nname = "tool"\nversion = "1"\ndeps = ["acme/openssl"]\n')
    with pytest.raises(
        ConflictError, match=f"dependency acme/openssl is needed for {FOREIGN_TARGET}"
    ):
        workshop.build(plan_dir)


@pytest.mark.skipif(
    host.has_compiler(FOREIGN_TARGET, HOST_ENV["PATH"]), reason="this host has the compiler"
)
def test_missing_cross_compiler_is_reported(workshop: Workshop) -> None:
    plan_dir = workshop.plan(PLAN.replace("'echo", "'$CC --version; echo"))
    with pytest.raises(
        BuildError, match=f"no C compiler for {FOREIGN_TARGET} is installed"
    ) as caught:
        workshop.build(plan_dir)
    assert "apt-get install gcc-" in caught.value.next


def test_cargo_output_is_available_at_the_native_build_path(workshop: Workshop) -> None:
    """When cross-compiling, Cargo writes to a subdirectory named after the target."""
    bin_dir = workshop.base / "tools/bin"
    bin_dir.mkdir(parents=True)
    (bin_dir / "cargo").write_text(
        '#!/bin/sh\nmkdir -p "target/$CARGO_BUILD_TARGET/release" && echo made '
        '>"target/$CARGO_BUILD_TARGET/release/tool"\n'
    )
    (bin_dir / "cargo").chmod(0o755)
    plan_dir = workshop.plan(
        PLAN.replace("'echo", "'cargo build --release && cat target/release/tool; echo")
    )
    built = workshop.build(plan_dir, environ={"PATH": f"{bin_dir}:{HOST_ENV['PATH']}"})
    assert built.logs is not None
    assert (built.logs / "01-build.log").read_text().startswith("made\n")


def test_plan_sh_gets_the_same_variables(workshop: Workshop) -> None:
    """Habitat's Bash plan format also gets the shell function that wraps `cargo`."""
    text = """
        pkg_name=tool
        pkg_version=1
        do_build() { echo "$pkg_target $GOARCH $CC"; type cargo | head -n 1; }
        do_check() { false; }
        do_install() { echo "$GOARCH" >"$pkg_prefix/machine"; }
        """
    built = workshop.build(
        workshop.plan(text, file="plan.sh"), environ={**workshop.options.environ, "DO_CHECK": "1"}
    )
    assert built.target == FOREIGN_TARGET
    assert built.logs is not None
    (log,) = built.logs.glob("*-build.log")
    assert log.read_text() == (
        f"{FOREIGN_TARGET} {ARCHITECTURES[FOREIGN_TARGET].go} "
        f"{ARCHITECTURES[FOREIGN_TARGET].gnu}-gcc\ncargo is a function\n"
    )


@pytest.mark.slow
@pytest.mark.skipif(
    not host.has_compiler(FOREIGN_TARGET, None) or shutil.which("cmake") is None,
    reason="needs a cross compiler and CMake",
)
@pytest.mark.parametrize(
    "build",
    [
        "$CC main.c -o tool",
        "make tool LDLIBS=",
        "cmake . && cmake --build .",
    ],
)
def test_c_programs_are_built_for_the_target(
    workshop: Workshop, build: str, capsys: pytest.CaptureFixture[str]
) -> None:
    plan_dir = workshop.plan(
        PLAN.replace("'echo", f'\'cp "$plan_dir"/* . && {build}; echo').replace(
            "/bin/true", "tool"
        ),
        main_dot_c="int main(void) { return 0; }\n",
        CMakeLists_dot_txt=(
            "cmake_minimum_required(VERSION 3.21)\nproject(tool C)\nadd_executable(tool main.c)\n"
        ),
        Makefile="tool: main.c\n\t$(CC) -o $@ $<\n",
    )
    workshop.build(plan_dir, environ={"PATH": os.environ["PATH"]})
    assert "built for another architecture" not in capsys.readouterr().err
