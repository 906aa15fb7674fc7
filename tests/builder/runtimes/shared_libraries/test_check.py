"""Tests for the build-time check that a package's interpreters and shared libraries resolve."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from builder.build import Built, build
from builder.execution.faults import Fault
from builder.execution.reporter import Reporter
from builder.runtimes.shared_libraries import check
from steadlib.errors import BuildError
from tests.support.builder.workshop import Workshop

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not shutil.which("cc"), reason="needs cc")]
# `program` links bin/app to libouter, which needs libinner.
JOB = '[service]\nrun = "sleep 9"\n[process.report]\nevery = "1h"\n'
FUNCTIONS = """
mkdir -p "$out/bin" "$out/lib"; cd "$out"; unset LD_RUN_PATH
library() { echo "$1" | cc -shared -fPIC -x c - -o "${@:2}"; }
libraries() {
  library 'int inner(void) { return 0; }' lib/libinner.so
  library 'int inner(void); int outer(void) { return inner(); }' lib/libouter.so -Llib -linner "$@"
}
program() {
  echo 'int outer(void); int main(void) { return outer(); }' |
    cc -x c - -o bin/app -Llib -Wl,-rpath-link,lib,--allow-shlib-undefined $LDFLAGS -louter "$@"
}
script() { printf "$2" >"bin/$1"; chmod +x "bin/$1"; }
rpath=-Wl,--disable-new-dtags,-rpath, runpath=-Wl,--enable-new-dtags,-rpath, lib='$ORIGIN/../lib'
"""


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    return Workshop(tmp_path)


@pytest.fixture
def warnings(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    texts: list[str] = []
    monkeypatch.setattr(Reporter, "warning", lambda _self, text: texts.append(text))
    return texts


def write_plan(
    workshop: Workshop,
    steps: str,
    extra_toml: str = "",
    *,
    name: str = "app",
    bundles: bool = False,
) -> Path:
    return workshop.plan(
        f'[package]\nname = "{name}"\nversion = "1"\n{extra_toml}\n'
        f"[build]\nnetwork = false\nhost_libraries = {str(bundles).lower()}\n"
        f"[steps]\ninstall = '''{FUNCTIONS}{steps}\n'''\n",
        name=name,
    )


def write_shell_plan(workshop: Workshop, settings: str = "") -> Path:
    text = (
        "pkg_name=app\npkg_version=1\npkg_bin_dirs=(bin)\npkg_svc_run=app\ndo_build() { :; }\n"
        f"do_install() {{ local out=$pkg_prefix\n{FUNCTIONS}libraries; program; }}\n"
    )
    return workshop.plan(text, file="plan.sh", build_dot_toml=f"network = false\n{settings}")


def run_app(workshop: Workshop, built: Built) -> int:
    program = workshop.install(built).path / "bin/app"
    return subprocess.run([program], capture_output=True, check=False).returncode


@pytest.mark.parametrize(
    ("steps", "missing"),
    [
        ("libraries; program", "libouter.so"),
        ("libraries; program $rpath$lib", ""),
        ("libraries; program $rpath$prefix/lib", ""),
        ("libraries; program $runpath$lib", "libinner.so"),
        ("libraries; program $runpath$lib -Wl,--no-as-needed -linner", ""),
        ("libraries $runpath$lib; program $runpath$lib", ""),
        ("libraries $runpath/absent; program $rpath$lib", "libinner.so"),
        ("libraries; program $rpath'${ORIGIN}'; mv bin/app lib; ln -s $prefix/lib/app bin", ""),
        ("libraries; program $rpath$lib; rm lib/libinner.so; mkdir lib/libinner.so", "libinner.so"),
    ],
)
def test_the_check_agrees_with_the_loader(workshop, warnings, steps: str, missing: str) -> None:
    """The check warns exactly if the dynamic loader fails, which gives exit code 127.

    RPATH also applies to indirect dependencies, but RUNPATH does not. The build succeeds because
    the package's main command is `tools`, and not the broken `app`.
    """
    plan = write_plan(workshop, f"{steps}; script tools '#!/bin/sh'", name="tools")
    assert run_app(workshop, workshop.build(plan)) == (127 if missing else 0)
    assert [missing in text for text in warnings] == ([True] if missing else [])


@pytest.mark.parametrize(
    ("steps", "extra_toml", "missing"),
    [
        ("libraries; program", "", "libouter.so"),
        ("libraries; program; mv bin/app bin/other", "", "libouter.so"),
        ("libraries; program", '[service]\nrun = "app --serve"', "libouter.so"),
        ("libraries; program $rpath$lib -Wl,-I/absent/ld.so", "", "/absent/ld.so"),
        ("script app '#!/usr/bin/env absent'", "", "absent"),
        ("", '[service]\nrun = "{{pkg.path}}/bin/absent"', "bin/absent"),
        ("", JOB + 'run = "sh {{pkg.path}}/report.sh"', "./report.sh"),
    ],
)
def test_a_package_whose_command_cannot_start_is_not_built(
    workshop, steps, extra_toml, missing
) -> None:
    with pytest.raises(BuildError) as raised:
        workshop.build(write_plan(workshop, steps, extra_toml))
    assert raised.value.data["missing"] == [missing]
    assert workshop.leftovers() == []


def test_a_plan_sh_is_checked_too(workshop) -> None:
    with pytest.raises(BuildError) as raised:
        workshop.build(write_shell_plan(workshop))
    assert raised.value.data["missing"] == ["libouter.so"]


@pytest.mark.parametrize(
    "extra_toml",
    [
        '[environment.set]\nLD_LIBRARY_PATH = "$prefix/lib"',
        '[service]\nrun = "LD_LIBRARY_PATH={{pkg.path}}/lib app"',
    ],
)
def test_a_plan_may_set_the_library_path(workshop, warnings, extra_toml: str) -> None:
    workshop.build(write_plan(workshop, "libraries; program", extra_toml))
    assert warnings == []


def test_files_for_other_systems_are_ignored(workshop, warnings) -> None:
    """arm.node has its ELF machine type patched to AArch64, and alpine.node needs musl."""
    steps = r"""
    libraries; cp lib/libouter.so arm.node
    printf '\267' | dd of=arm.node bs=1 seek=18 conv=notrunc
    library '' lib/libc.musl-x86_64.so
    library '' alpine.node -Llib -Wl,--no-as-needed -linner -lc.musl-x86_64
    rm lib/*
    """
    workshop.build(write_plan(workshop, steps))
    assert warnings == []


@pytest.mark.parametrize(("key", "warning_count"), [("deps", 0), ("build_deps", 1)])
def test_only_runtime_dependencies_supply_libraries(workshop, warnings, key, warning_count) -> None:
    library = workshop.install(workshop.build(write_plan(workshop, "libraries", name="outer")))
    steps = f"program $rpath{library.path}/lib"
    workshop.build(write_plan(workshop, steps, f'{key} = ["acme/outer"]'))
    assert ["libouter.so" in text for text in warnings] == [True] * warning_count


def find_fault(workshop: Workshop, plan: Path) -> str:
    try:
        build(plan, workshop.options, Reporter(refused_faults=list(Fault)))
    except BuildError as error:
        return str(error.data["fault"])
    return ""


@pytest.mark.parametrize(
    ("key", "wheel_tag", "is_fault"),
    [
        ("build_deps", "linux_x86_64", True),
        ("deps", "linux_x86_64", False),
        ("build_deps", "manylinux_2_28_x86_64", False),
        ("", "linux_x86_64", False),  # Nothing suggests that the plugin is used.
    ],
)
def test_a_plugin_that_needs_build_deps_is_a_fault(workshop, key, wheel_tag, is_fault) -> None:
    workshop.install(workshop.build(write_plan(workshop, "libraries", name="outer")))
    steps = f"""
        libraries; mv lib/libouter.so lib/plugin.so; rm lib/libinner.so; mkdir lib/a.dist-info
        echo {wheel_tag} >lib/a.dist-info/WHEEL; echo plugin.so,, >lib/a.dist-info/RECORD
    """
    dependency = f'{key} = ["acme/outer"]\n' if key else ""
    plan = write_plan(workshop, steps, f'{dependency}[service]\nrun = "sleep 9"')
    assert find_fault(workshop, plan) == (Fault.MISSING_SOFTWARE if is_fault else "")


@pytest.mark.parametrize(("options", "is_fault"), [("", True), ("$rpath$lib", False)])
def test_a_job_without_its_library_is_a_fault(workshop, options, is_fault) -> None:
    plan = write_plan(workshop, f"libraries; program {options}", JOB + 'run = "app"')
    assert find_fault(workshop, plan) == (Fault.MISSING_SOFTWARE if is_fault else "")


@pytest.mark.parametrize("command", ["exporter", "report"])
@pytest.mark.parametrize(("key", "is_fault"), [("build_deps", True), ("deps", False)])
def test_a_job_that_needs_build_deps_is_a_fault(workshop, command, key, is_fault) -> None:
    tool = write_plan(workshop, "script exporter '#!/bin/sh'", name="exporter")
    workshop.install(workshop.build(tool))
    settings = f'{key} = ["acme/exporter"]\n{JOB}run = "{command}"'
    plan = write_plan(workshop, "script report '#!/usr/bin/env exporter'", settings)
    assert find_fault(workshop, plan) == (Fault.MISSING_SOFTWARE if is_fault else "")


def test_an_interpreter_of_the_build_machine_is_a_warning(workshop, warnings) -> None:
    workshop.build(write_plan(workshop, "script app '#!/usr/bin/perl'"))
    assert ["/usr/bin/perl" in text for text in warnings] == [True]


def test_a_new_glibc_is_a_warning(workshop, warnings, monkeypatch) -> None:
    monkeypatch.setattr(check, "OLDEST_GLIBC", "2.17")
    workshop.build(write_plan(workshop, "libraries; program $rpath$lib"))
    assert ["bin/app" in text for text in warnings] == [True]


@pytest.mark.network
def test_host_libraries_links_the_libraries_in_the_package(workshop) -> None:
    plan = write_shell_plan(workshop, "host_libraries = true")
    assert run_app(workshop, workshop.build(plan, environ=dict(os.environ))) == 0


@pytest.mark.network
def test_a_library_of_a_dependency_is_neither_copied_nor_searched_for(
    workshop, monkeypatch
) -> None:
    """The host has a libz.so.1 too. No directory of the dependency is listed."""
    steps = (
        "library 'int outer(void) { return 7; }' lib/libz.so.1 -Wl,-soname,libz.so.1\n"
        "ln -s libz.so.1 lib/libouter.so"
    )
    library = workshop.install(workshop.build(write_plan(workshop, steps, name="outer")))
    plan = write_plan(workshop, "program", 'deps = ["acme/outer"]', bundles=True)
    listed, scandir = [], os.scandir
    monkeypatch.setattr(os, "scandir", lambda path: listed.append(str(path)) or scandir(path))
    built = workshop.build(plan, environ=dict(os.environ))
    assert not [path for path in listed if path.startswith(f"{library.path}/")]
    # The program exits with the value that the dependency's library returns.
    assert run_app(workshop, built) == 7
    assert not (workshop.root.package(built.ident) / "host-libraries").exists()


@pytest.mark.network
def test_a_copied_library_is_a_build_input(workshop, tmp_path) -> None:
    (tools := tmp_path / "tools/lib").mkdir(parents=True)
    (programs := tmp_path / "tools/bin").mkdir()  # The sandbox shows the siblings of PATH entries.
    plan = write_plan(workshop, f"program -L{tools} $runpath{tools}", bundles=True)
    environ = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}"}
    outcomes = []
    for code in (1, 1, 2):
        command = ["cc", "-shared", "-x", "c", "-", "-o", tools / "libouter.so"]
        subprocess.run(command, input=b"int outer(void) { return %d; }" % code, check=True)
        built = workshop.build(plan, environ=environ, if_changed=True, release=None)
        (tools / "libouter.so").unlink()
        outcomes.append((built.reused, run_app(workshop, built)))
    # Each pair is (reused, exit code). The package is reused only while the library is unchanged.
    assert outcomes == [(False, 1), (True, 1), (False, 2)]
