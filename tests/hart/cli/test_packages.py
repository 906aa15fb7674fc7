"""Tests for the `stead pkg` commands that inspect and run installed packages.

An ident is a package identifier, origin/name[/version[/release]]. An error's `next` attribute is
the hint shown to the user.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from hart.cli import packages
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from steadlib.errors import FormatError, NotFoundError, SteadError, UsageError
from tests.support.packages.building import KEY, ident, make_artifact, metadata, trust

OLD, WEB, LIB = ident("web", "1.0"), ident("web", "2.0"), ident("lib")


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Install web 1.0, web 2.0 and their dependency `lib` under a temporary STEAD_ROOT."""
    root_dir = tmp_path / "root"
    monkeypatch.setenv("STEAD_ROOT", str(root_dir))
    tree = InstalledTree(Root(root_dir))
    tree.install(make_artifact(tmp_path, metadata(LIB)), trust)
    for release in (OLD, WEB):
        bin_dirs = (f"/hab/pkgs/{release}/bin",)
        meta = metadata(
            release,
            [LIB],
            path=bin_dirs,
            runtime_path=bin_dirs,
            runtime_environment={"GREETING": "it's $HOME"},
        )
        tree.install(
            make_artifact(tmp_path, meta, {"bin/greet": b'#!/bin/sh\necho "$GREETING" "$@"\n'}),
            trust,
        )
    return root_dir


def run(command: object, *arguments: str) -> Result:
    return CliRunner().invoke(command, list(arguments), catch_exceptions=False)  # type: ignore[arg-type]


def run_expecting_error(command: object, *arguments: str) -> SteadError:
    with pytest.raises(SteadError) as caught:
        run(command, *arguments)
    return caught.value


def test_list_filters_by_origin_or_ident(root: Path) -> None:
    """The text output has one ident per line, oldest first."""
    assert run(packages.list_installed).stdout.split() == [str(LIB), str(OLD), str(WEB)]
    assert (
        run(packages.list_installed, "-a").stdout
        == run(packages.list_installed, "-o", "acme").stdout
    )
    assert run(packages.list_installed, "acme/web/1.0").stdout.split() == [str(OLD)]
    rows = json.loads(run(packages.list_installed, "acme/lib", "--json").stdout)
    assert rows == [{"ident": str(LIB), "path": f"{root}/pkgs/{LIB}", "service": False}]


def test_empty_list_suggests_pkg_install(root: Path, tmp_path: Path) -> None:
    """The hint goes to stderr so that scripts get empty output."""
    result = run(packages.list_installed, "acme/nothing")
    assert result.stdout == ""
    assert "stead pkg install acme/nothing" in result.stderr
    assert (
        "stead pkg install"
        in run(packages.list_installed, "--root", str(tmp_path / "empty")).stderr
    )
    assert run(packages.list_installed, "-o", "none", "--json").stdout.strip() == "[]"


def test_list_rejects_conflicting_or_invalid_filters(root: Path) -> None:
    assert isinstance(run_expecting_error(packages.list_installed, "-a", "acme/web"), UsageError)
    assert isinstance(run_expecting_error(packages.list_installed, "no ident"), FormatError)


def test_path_prints_the_newest_matching_release(root: Path) -> None:
    assert run(packages.path, "acme/web").stdout == f"{root}/pkgs/{WEB}\n"
    assert json.loads(run(packages.path, "acme/web/1.0", "--json").stdout) == {
        "ident": str(OLD),
        "path": f"{root}/pkgs/{OLD}",
    }
    error = run_expecting_error(packages.path, "acme/gone")
    assert isinstance(error, NotFoundError)
    assert error.next == "stead pkg install acme/gone"


def test_env_is_safe_to_evaluate(root: Path) -> None:
    """Values are shell-quoted so that they are never executed."""
    script = run(packages.env, "acme/web").stdout
    assert script.splitlines()[1] == f"export PATH={root}/pkgs/{WEB}/bin"
    result = subprocess.run(
        ["/bin/sh", "-c", f'{script}\nprintf %s "$GREETING"'],
        check=True,
        capture_output=True,
        text=True,
    )
    assert result.stdout == "it's $HOME"
    assert json.loads(run(packages.env, "acme/web", "--json").stdout)["GREETING"] == "it's $HOME"


def test_dependencies_lists_forward_and_reverse_dependencies(root: Path) -> None:
    """-t includes transitive dependencies, and -r lists the packages that depend on this one."""
    assert run(packages.dependencies, "acme/web").stdout.split() == [str(LIB)]
    assert run(packages.dependencies, "acme/web", "-t").stdout.split() == [str(LIB)]
    assert run(packages.dependencies, "acme/lib", "-r").stdout.split() == [str(OLD), str(WEB)]
    assert json.loads(run(packages.dependencies, "acme/lib", "-r", "-t", "--json").stdout) == [
        {"ident": str(OLD)},
        {"ident": str(WEB)},
    ]
    assert "has no dependencies" in run(packages.dependencies, "acme/lib").stderr
    assert "no installed package depends on" in run(packages.dependencies, "acme/web", "-r").stderr


def test_provides_finds_files_by_name(root: Path) -> None:
    """The output lists package names by default, releases with -r, and paths with -p."""
    assert run(packages.provides, "greet").stdout.split() == ["acme/web"]
    assert run(packages.provides, "greet", "-r").stdout.split() == [str(OLD), str(WEB)]
    assert (
        run(packages.provides, "greet", "-p").stdout.splitlines()[0]
        == f"acme/web\t{root}/pkgs/{OLD}/bin/greet"
    )
    assert "stead pkg search nothing" in run(packages.provides, "nothing").stderr
    assert isinstance(run_expecting_error(packages.provides, "bin/greet"), UsageError)


def test_exec_of_an_unknown_command_or_package_is_an_error(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(root))
    error = run_expecting_error(packages.exec_command, "acme/web", "no-such-command", "--flag")
    assert isinstance(error, NotFoundError)
    assert error.next == "stead pkg provides no-such-command"
    assert isinstance(run_expecting_error(packages.exec_command, "acme/web", str(root)), UsageError)
    assert isinstance(
        run_expecting_error(packages.exec_command, "acme/gone", "true"), NotFoundError
    )


@pytest.mark.slow
def test_exec_runs_in_the_packages_environment(root: Path) -> None:
    """All later arguments, including options, go to the command. Its exit code is passed on."""
    stead = [sys.executable, "-m", "stead", "pkg", "exec"]
    result = subprocess.run(
        [*stead, "acme/web", "greet", "--json", "-x"], capture_output=True, text=True, check=False
    )
    assert (result.returncode, result.stdout, result.stderr) == (0, "it's $HOME --json -x\n", "")
    assert subprocess.run([*stead, "acme/web", "sh", "-c", "exit 7"], check=False).returncode == 7
    failed = subprocess.run(
        [*stead, "acme/web", "no-such-command"], capture_output=True, text=True, check=False
    )
    assert failed.returncode == 5  # The exit code of NotFoundError.
    assert "next: stead pkg provides no-such-command" in failed.stderr


STEAD = [sys.executable, "-m", "stead"]


@pytest.mark.parametrize(
    # Exit code 9 is a storage error, and 2 is a usage error.
    ("arguments", "redirection", "code", "cause"),
    [
        ("pkg path acme/lib", ">&-", 9, "standard output is closed"),
        ("pkg env acme/web", "> /dev/full", 9, "standard output: no space left on device"),
        ("pkg list", "> /dev/full", 9, "standard output: no space left on device"),
        ("pkg hash README.md", "> /dev/full", 9, "standard output: no space left on device"),
        ("pkg hash", "<&-", 2, "standard input is closed"),
        ("origin key import", "<&-", 2, "standard input is closed"),
        ("origin key export acme", "> /dev/full", 9, "standard output: no space left on device"),
        ("origin key export acme", ">&-", 9, "standard output is closed"),
    ],
)
def test_closed_and_full_streams_are_errors(
    root: Path, arguments: str, redirection: str, code: int, cause: str
) -> None:
    """The command must neither report an internal error nor succeed with its output lost."""
    KeyCache(root / "cache" / "keys").store_pair(KEY)
    command = ["bash", "-c", f'exec "$@" {redirection}', "bash", *STEAD, *arguments.split()]
    result = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert (result.returncode, result.stderr.splitlines()[0]) == (code, f"error: {cause}")


def test_env_omits_names_that_are_invalid_in_a_shell(root: Path, tmp_path: Path) -> None:
    """`eval "$(stead pkg env ...)"` would execute such a name.

    The JSON output keeps these variables, because a process environment can contain them.
    """
    release = ident("odd")
    variables = {"$(touch canary)": "1", "a;b": "2", "A.B": "3", "GOOD_1": "4", "1ST": "5"}
    InstalledTree(Root(root)).install(
        make_artifact(tmp_path, metadata(release, runtime_environment=variables)), trust
    )
    result = run(packages.env, "acme/odd")
    assert result.stdout == "export GOOD_1=4\n"
    assert "not valid in a shell: $(touch canary), 1ST, A.B, a;b" in result.stderr
    assert json.loads(run(packages.env, "acme/odd", "--json").stdout) == variables
