"""Builds whose tools are those of the host, since no depot has them."""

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
from tests.support.builder.attestations import payloads
from tests.support.builder.workshop import HOST, Workshop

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
    if not all(shutil.which(name, path=HOST["PATH"]) for name in ("gcc", "make")):
        pytest.skip("this host has no compiler")
    return Workshop(tmp_path)


@pytest.mark.parametrize(("file", "text"), [("plan.sh", PLAN_SH), ("plan.toml", PLAN_TOML)])
def test_tools_of_the_host_stand_for_build_dependencies(
    workshop: Workshop, capsys: pytest.CaptureFixture[str], file: str, text: str
) -> None:
    """Their paths work, one line names them, and the evidence has their versions. The package does
    not depend on them.
    """
    built = workshop.build(workshop.plan(text, file=file))
    (line,) = [
        line
        for line in capsys.readouterr().err.splitlines()
        if line.startswith("using host-provided dependencies: ")
    ]
    assert line.startswith("using host-provided dependencies: core/gcc (gcc")
    assert "host/make (make 4" in line
    package = workshop.install(built)
    assert subprocess.run([package.path / "bin/tool"], check=False).returncode == 7
    assert (package.metadata.deps, package.metadata.build_deps) == ((), ())
    statements = payloads(beside(built.path))
    definition = statements["https://slsa.dev/provenance/v1"]["predicate"]["buildDefinition"]
    tools = definition["internalParameters"]["hostTools"]
    assert tools["host/make"].startswith("make 4")
    assert tools["core/gcc"] in line
    listed = statements["https://cyclonedx.org/bom"]["predicate"]["components"]
    assert {each["scope"] for each in listed} == {"excluded"}
    assert any(each["name"].endswith("make") and each["version"].startswith("4") for each in listed)


def test_a_dependency_at_run_time_is_never_one_of_the_host(workshop: Workshop) -> None:
    """The error says what is missing, and the ways to continue."""
    with pytest.raises(NotFoundError, match=r"^dependency core/glibc: is not installed") as caught:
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


def test_a_tool_that_the_host_lacks_is_named(workshop: Workshop) -> None:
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
    """Their names say nothing about a host's programs."""
    with pytest.raises(NotFoundError, match="acme/make"):
        resolve([Ident.parse("acme/make")], [], workshop.options, "x86_64-linux", print)


@pytest.mark.usefixtures("workshop")
def test_libraries_of_this_machine_are_none_for_another_one() -> None:
    """Its programs are: they run here."""
    wishes, path = [Ident.parse("core/make"), Ident.parse("core/glibc")], HOST["PATH"]
    assert [*find_host_packages(wishes, path, os.uname().machine)] == wishes
    assert [*find_host_packages(wishes, path, "no-such-machine")] == wishes[:1]


def test_an_installed_package_comes_first(workshop: Workshop) -> None:
    made = Workshop(workshop.base, origin="core")
    package = made.install(
        made.build(made.plan("[package]\nname = 'make'\nversion = '9'\n", name="make"))
    )
    resolved = resolve([Ident.parse("core/make")], [], workshop.options, "x86_64-linux", print)
    assert ([each.ident for each in resolved.build], resolved.host_tools) == ([package.ident], ())
