"""The `stead pkg` commands for installed packages.

The commands are list, path, env, exec, dependencies and provides. Their names and arguments are
compatible with Habitat. Installation and removal are in `depot/cli/install.py` and
`depot/cli/uninstall.py`.
"""

from __future__ import annotations

import os
import re
import shlex

import click

from hart.closure import runtime_environment
from hart.ident import Ident
from hart.installed.host_environment import add_cache_directory
from hart.installed.tree import InstalledTree
from hart.root import Root
from steadlib.cli import declare
from steadlib.cli.console import show_json, show_lines, show_rows, warn
from steadlib.cli.options import json_option, root_option
from steadlib.errors import NotFoundError, UsageError


def open_installed_tree(root: str | None) -> InstalledTree:
    """Return the tree of installed packages under `--root` or STEAD_ROOT."""
    return InstalledTree(Root.choose(root, os.environ))


def parse_ident(text: str) -> Ident:
    return Ident.parse(text)


@declare.command("pkg list", "List installed packages", synonyms="ls installed status ps")
@click.argument("ident", required=False, metavar="[IDENT]")
@click.option("-a", "--all", "everything", is_flag=True, help="List all installed packages.")
@click.option("-o", "--origin", metavar="ORIGIN", help="List only the packages of this origin.")
@root_option
@json_option
def list_installed(
    ident: str | None, origin: str | None, root: str | None, *, everything: bool, as_json: bool
) -> None:
    """List installed packages, optionally filtered by IDENT or by origin."""
    if sum((ident is not None, origin is not None, everything)) > 1:
        raise UsageError("stead pkg list", "accepts only one of IDENT, --origin and --all")
    tree = open_installed_tree(root)
    packages = tree.list(parse_ident(ident) if ident else None)
    rows = [
        {
            "ident": str(package.ident),
            "path": str(package.path),
            "service": package.metadata.is_service,
        }
        for package in packages
        if origin in (None, package.ident.origin)
    ]
    if ident:
        filter_text = f" matching {ident}"
    elif origin:
        filter_text = f" of origin {origin}"
    else:
        filter_text = ""
    root_note = "" if root or os.environ.get("STEAD_ROOT") else " (STEAD_ROOT is not set)"
    empty = (
        f"no packages{filter_text} are installed under {tree.root.path}{root_note}; next: "
        f"stead pkg install {ident or 'ORIGIN/NAME'}"
    )
    show_rows(rows, ["ident"], as_json=as_json, empty_message=empty)


@declare.command("pkg path", "Print where a package is installed", synonyms="which dir location")
@click.argument("ident")
@root_option
@json_option
def path(ident: str, root: str | None, *, as_json: bool) -> None:
    """Print the path of the newest installed release of IDENT."""
    package = open_installed_tree(root).get(parse_ident(ident))
    if as_json:
        show_json({"ident": str(package.ident), "path": str(package.path)})
    else:
        show_lines([str(package.path)])


@declare.command("pkg env", "Print a package's runtime environment", synonyms="environment")
@click.argument("ident")
@root_option
@json_option
def env(ident: str, root: str | None, *, as_json: bool) -> None:
    """Print a package's runtime environment as shell commands."""
    tree = open_installed_tree(root)
    variables = runtime_environment(tree.complete_metadata(tree.get(parse_ident(ident))))
    if as_json:
        show_json(variables)
        return
    names = [name for name in variables if re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name)]
    # A shell would execute parts of an invalid variable name.
    if invalid_names := variables.keys() - names:
        warn(
            "skipped variables whose names are not valid in a shell: "
            f"{', '.join(sorted(invalid_names))}"
        )
    show_lines(f"export {name}={shlex.quote(variables[name])}" for name in names)


@declare.command(
    "pkg exec",
    "Run a command in a package's runtime environment",
    synonyms="run shell",
    forwards_arguments=True,
)
@click.argument("ident")
@click.argument("command")
@click.argument("args", nargs=-1)
@root_option
def exec_command(ident: str, command: str, args: tuple[str, ...], root: str | None) -> None:
    """Run COMMAND with ARGS in a package's runtime environment.

    Options for `stead` itself must come before IDENT.
    """
    tree = open_installed_tree(root)
    package = tree.get(parse_ident(ident))
    environ = add_cache_directory(tree.environment(package, os.environ))
    try:
        # Running an arbitrary program is the purpose of this command.
        os.execvpe(command, [command, *args], environ)  # noqa: S606
    except (FileNotFoundError, NotADirectoryError) as error:
        raise NotFoundError(
            f"command {command}",
            f"is not on the PATH of {package.ident}",
            # `command` is usually a program name rather than a path.
            next=f"stead pkg provides {os.path.basename(command)}",  # noqa: PTH119
        ) from error
    except (OSError, ValueError) as error:
        raise UsageError(f"command {command}", f"cannot be run: {error}") from error


@declare.command(
    "pkg dependencies",
    "Show the dependencies of an installed package, or its dependents",
    synonyms="deps depends requires tree",
)
@click.argument("ident")
@click.option("-t", "--transitive", is_flag=True, help="Include indirect dependencies.")
@click.option("-r", "--reverse", is_flag=True, help="Show the packages that depend on IDENT.")
@root_option
@json_option
def dependencies(
    ident: str, root: str | None, *, transitive: bool, reverse: bool, as_json: bool
) -> None:
    """Show the dependencies of an installed package, or the packages that depend on it."""
    tree = open_installed_tree(root)
    package = tree.get(parse_ident(ident))
    if reverse:
        idents = [
            dependency.ident for dependency in tree.dependants(package.ident, transitive=transitive)
        ]
        empty = f"no installed package depends on {package.ident}"
    else:
        idents = list(package.metadata.tdeps if transitive else package.metadata.deps)
        empty = f"{package.ident} has no dependencies"
    show_rows(
        [{"ident": str(dependency)} for dependency in idents],
        ["ident"],
        as_json=as_json,
        empty_message=empty,
    )


@declare.command(
    "pkg provides",
    "Find the installed packages that contain a file",
    synonyms="owns whatprovides contains",
)
@click.argument("file")
@click.option("-r", "--full-releases", is_flag=True, help="Also show the version and release.")
@click.option("-p", "--full-paths", is_flag=True, help="Show the path of the file.")
@root_option
@json_option
def provides(
    file: str, root: str | None, *, full_releases: bool, full_paths: bool, as_json: bool
) -> None:
    """Find installed packages that contain a file named FILE."""
    if not file or "/" in file:
        raise UsageError(
            f"file {file!r}", "is not a plain file name", next="stead pkg provides redis-server"
        )
    # The rows are keyed by their values, to merge those that are equal without the release or path.
    rows: dict[tuple[str, ...], dict[str, str]] = {}
    for package, file_path in open_installed_tree(root).provides(file):
        row = {"ident": str(package.ident if full_releases else package.ident.family)}
        if full_paths:
            row["path"] = str(file_path)
        rows.setdefault(tuple(row.values()), row)
    columns = ["ident", "path"] if full_paths else ["ident"]
    empty = f"no installed package contains a file named {file}; next: stead pkg search {file}"
    show_rows(list(rows.values()), columns, as_json=as_json, empty_message=empty)
