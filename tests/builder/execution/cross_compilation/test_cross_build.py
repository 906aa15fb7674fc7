"""Packages for another machine than this one."""

from __future__ import annotations

import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from builder.execution.cross_compilation import host
from builder.execution.cross_compilation.core.toolchain import ARCHITECTURES
from steadlib.errors import BuildError, ConflictError, UsageError
from tests.support.builder.targets import HERE, OTHER
from tests.support.builder.workshop import HOST, RELEASE, Workshop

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
    """Without emulators."""
    monkeypatch.setattr(host, "EMULATORS", tmp_path)
    made = Workshop(tmp_path)
    made.options = replace(made.options, target=OTHER)
    return made


def test_the_package_says_its_target_and_names_binaries_of_this_machine(
    workshop: Workshop, capsys: pytest.CaptureFixture[str]
) -> None:
    built = workshop.build(workshop.plan(PLAN))
    assert built.path.name == f"acme-tool-1-{RELEASE}-{OTHER}.hart"
    assert workshop.metafiles(built)["TARGET"].decode().strip() == OTHER
    assert built.logs is not None
    assert (built.logs / "01-build.log").read_text() == f"for {OTHER}: {ARCHITECTURES[OTHER].go}\n"
    said = capsys.readouterr().err
    assert (
        f"the package targets {OTHER}, but these files were built for another architecture: "
        f"bin/tool ({ARCHITECTURES[HERE].python})" in said
    )
    assert f"check      skipped: this host cannot run programs for {OTHER}" in said
    with pytest.raises(UsageError, match=f"is for {OTHER}, but this host is {HERE}") as caught:
        workshop.install(built)
    assert (
        caught.value.next
        == f"stead pkg install acme/tool, or build it: stead pkg build --target {HERE}"
    )


def test_both_packages_can_be_one_release(workshop: Workshop) -> None:
    folder = workshop.plan(PLAN.replace('"false"', '"true"').replace("$GOARCH", ""))
    paths = {workshop.build(folder, target=target).path.name for target in (HERE, OTHER)}
    assert paths == {f"acme-tool-1-{RELEASE}-{target}.hart" for target in ARCHITECTURES}


def test_dependencies_must_be_installable_here(workshop: Workshop) -> None:
    folder = workshop.plan('[package]\nname = "tool"\nversion = "1"\ndeps = ["acme/openssl"]\n')
    with pytest.raises(ConflictError, match=f"dependency acme/openssl: is needed for {OTHER}"):
        workshop.build(folder)


@pytest.mark.skipif(host.has_compiler(OTHER, HOST["PATH"]), reason="this host has the compiler")
def test_a_missing_compiler_is_named(workshop: Workshop) -> None:
    folder = workshop.plan(PLAN.replace("'echo", "'$CC --version; echo"))
    with pytest.raises(BuildError, match=f"no C compiler for {OTHER} is installed") as caught:
        workshop.build(folder)
    assert "apt-get install gcc-" in caught.value.next


def test_steps_find_programs_of_cargo_where_they_always_are(workshop: Workshop) -> None:
    """Cargo puts them into a folder of the target."""
    tools = workshop.base / "tools/bin"
    tools.mkdir(parents=True)
    (tools / "cargo").write_text(
        '#!/bin/sh\nmkdir -p "target/$CARGO_BUILD_TARGET/release" && echo made '
        '>"target/$CARGO_BUILD_TARGET/release/tool"\n'
    )
    (tools / "cargo").chmod(0o755)
    folder = workshop.plan(
        PLAN.replace("'echo", "'cargo build --release && cat target/release/tool; echo")
    )
    built = workshop.build(folder, environ={"PATH": f"{tools}:{HOST['PATH']}"})
    assert built.logs is not None
    assert (built.logs / "01-build.log").read_text().startswith("made\n")


def test_plan_sh_gets_the_same_variables(workshop: Workshop) -> None:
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
    assert built.target == OTHER
    assert built.logs is not None
    (log,) = built.logs.glob("*-build.log")
    assert log.read_text() == (
        f"{OTHER} {ARCHITECTURES[OTHER].go} {ARCHITECTURES[OTHER].gnu}-gcc\ncargo is a function\n"
    )


@pytest.mark.slow
@pytest.mark.skipif(
    not host.has_compiler(OTHER, None) or shutil.which("cmake") is None,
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
    folder = workshop.plan(
        PLAN.replace("'echo", f'\'cp "$plan_dir"/* . && {build}; echo').replace(
            "/bin/true", "tool"
        ),
        main_dot_c="int main(void) { return 0; }\n",
        CMakeLists_dot_txt=(
            "cmake_minimum_required(VERSION 3.21)\nproject(tool C)\nadd_executable(tool main.c)\n"
        ),
        Makefile="tool: main.c\n\t$(CC) -o $@ $<\n",
    )
    workshop.build(folder, environ={"PATH": os.environ["PATH"]})
    assert "built for another architecture" not in capsys.readouterr().err
