"""Tests for using the host's tools in place of build dependencies that are not installed.

A `Workshop` builds and installs packages in a temporary Stead root directory.

An error's `thing` is its subject, and `next` is its suggested next step.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from builder.execution.deps import resolve
from builder.execution.host_tools.host_packages import find_host_packages
from hart.evidence.bundle import beside
from hart.ident import Ident
from steadlib.errors import NotFoundError
from tests.support.builder.attestations import read_statements
from tests.support.builder.workshop import HOST_ENV, Workshop
from tests.support.errors import raises_error

pytestmark = pytest.mark.slow

PLAN_SH = """
    pkg_name=tool
    pkg_version=1.0
    pkg_build_deps=(core/gcc host/make core/glibc core/coreutils)
    pkg_bin_dirs=(bin)
    do_build() {
      test -f "$(pkg_path_for core/glibc)/include/stdio.h"
      test -d "$(pkg_path_for glibc)/lib"
      test "$(pkg_path_for make)" = "$(pkg_path_for host/make)"
      printf 'int main(void) { return 7; }' >tool.c
      "$(pkg_path_for core/gcc)/bin/gcc" -I"$(pkg_path_for glibc)/include" tool.c -o tool
      "$(pkg_path_for make)/bin/make" --version
    }
    do_install() {
      install tool "$pkg_prefix/bin/"
      echo '#!/usr/local/bin/env sh' >script
      fix_interpreter script core/coreutils bin/env
      test "$(cat script)" = "#!$(command -v env) sh"
    }
"""
PLAN_TOML = """
    [package]
    name = "tool"
    version = "1.0"
    build_deps = ["core/gcc", "host/make", "core/glibc"]
    [build]
    network = false
    [steps]
    install = '''
    mkdir "$out/bin"
    printf 'int main(void) { return 7; }' >tool.c
    "$(pkg_path_for core/gcc)/bin/gcc" -I"$(pkg_path_for core/glibc)/include" tool.c -o "$out/bin/tool"
    "$(pkg_path_for make)/bin/make" --version
    '''
"""  # noqa: E501


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    if not all(shutil.which(name, path=HOST_ENV["PATH"]) for name in ("gcc", "make")):
        pytest.skip("this host has no compiler")
    return Workshop(tmp_path)


@pytest.mark.parametrize(("file", "text"), [("plan.sh", PLAN_SH), ("plan.toml", PLAN_TOML)])
def test_host_tools_satisfy_build_dependencies(
    workshop: Workshop, capsys: pytest.CaptureFixture[str], file: str, text: str
) -> None:
    """The tools are logged and recorded in the attestations, but do not become dependencies."""
    built = workshop.build(workshop.plan(text, file=file))
    (line,) = [
        line
        for line in capsys.readouterr().err.splitlines()
        if line.startswith("using host-provided dependencies: ")
    ]
    assert line.startswith("using host-provided dependencies: core/gcc (gcc")
    assert "host/make (make 4" in line
    package = workshop.install(built)
    # The plan compiles a program that exits with 7.
    assert subprocess.run([package.path / "bin/tool"], check=False).returncode == 7
    assert (package.metadata.deps, package.metadata.build_deps) == ((), ())
    statements = read_statements(beside(built.path))
    definition = statements["https://slsa.dev/provenance/v1"]["predicate"]["buildDefinition"]
    tools = definition["internalParameters"]["hostTools"]
    assert tools["host/make"].startswith("make 4")
    assert tools["core/gcc"] in line
    components = statements["https://cyclonedx.org/bom"]["predicate"]["components"]
    # In CycloneDX, the scope "excluded" marks components that are not shipped.
    assert {component["scope"] for component in components} == {"excluded"}
    assert any(
        component["name"].endswith("make") and component["version"].startswith("4")
        for component in components
    )


def test_runtime_dependency_is_never_taken_from_the_host(workshop: Workshop) -> None:
    """`resolve` takes the build dependencies first, and the runtime dependencies second."""
    with pytest.raises(NotFoundError, match=r"^dependency core/glibc is not installed") as caught:
        resolve(
            [Ident.parse("core/gcc")],
            [Ident.parse("core/glibc")],
            workshop.options,
            "x86_64-linux",
            print,
        )
    assert caught.value.next.startswith("stead pkg install core/glibc, with the --url")
    assert (
        "make it a build dependency if all hosts that run the package have glibc"
        in caught.value.next
    )


def test_missing_host_tool_is_reported(workshop: Workshop) -> None:
    with pytest.raises(NotFoundError, match="this host has no no-such-tool either") as caught:
        resolve(
            [Ident.parse("core/gcc"), Ident.parse("core/no-such-tool")],
            [],
            workshop.options,
            "x86_64-linux",
            print,
        )
    assert caught.value.thing == "dependency core/no-such-tool"
    assert "install no-such-tool on this host" in caught.value.next


def test_packages_of_other_origins_are_not_replaced(workshop: Workshop) -> None:
    """The name of a third-party package need not match the host program of the same name."""
    with raises_error("not_found", thing="dependency acme/make"):
        resolve([Ident.parse("acme/make")], [], workshop.options, "x86_64-linux", print)


@pytest.mark.usefixtures("workshop")
def test_cross_build_uses_host_programs_but_not_host_libraries() -> None:
    dependencies, path = [Ident.parse("core/make"), Ident.parse("core/glibc")], HOST_ENV["PATH"]
    assert [*find_host_packages(dependencies, path, os.uname().machine)] == dependencies
    # For a different architecture, only core/make is provided.
    assert [*find_host_packages(dependencies, path, "no-such-machine")] == dependencies[:1]


def test_installed_package_takes_precedence_over_host_tool(workshop: Workshop) -> None:
    core_workshop = Workshop(workshop.base, origin="core")
    package = core_workshop.install(
        core_workshop.build(
            core_workshop.plan("[package]\nname = 'make'\nversion = '9'\n", name="make")
        )
    )
    resolved = resolve([Ident.parse("core/make")], [], workshop.options, "x86_64-linux", print)
    assert ([dependency.ident for dependency in resolved.build], resolved.host_tools) == (
        [package.ident],
        (),
    )
