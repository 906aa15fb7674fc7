"""Find the versions of a program from which an included package can be built.

An included package is built from a plan that ships with Stead, such as the one for Node.js.

Versions on the build host are preferred to those in a package index. The program that the user's
own commands would run comes first, so that build steps and services use the same version.
"""

from __future__ import annotations

import json
import re
import shutil
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path, PurePosixPath
from typing import Final

from builder.conda.core.environment import Environment
from builder.execution.cross_compilation.core.toolchain import ARCHITECTURES
from builder.execution.environment import HOST_PATH
from builder.plan.accepted_version import (
    describe_requirement,
    parse_version,
    satisfies_alternative,
    split_alternatives,
    to_python_specifier,
)
from builder.source import deb, npm
from builder.source.scheme import FetchContext
from builder.source.tool import extract_error, run_tool
from hart.ident import Ident
from hart.target import host_target
from steadlib.errors import NotFoundError, UnavailableError
from steadlib.files import make_dirs
from steadlib.linux.program import run_program

QUERY_TIMEOUT_S: Final = 30.0  # The timeout allows for a cold start on a busy machine.
VERSION_PATTERN: Final = re.compile(r"\d+(?:\.\d+)+")  # For example, 3.12.1.


@dataclass(frozen=True, slots=True, kw_only=True)
class Program:
    """A specific version of a program.

    `executable` is its path on this host, or empty if the plan downloads the program. `extra_debs`
    lists Debian packages that provide additional components.
    """

    version: str
    executable: str = ""
    extra_debs: str = ""
    environment: Environment | None = None  # The solved `deps`, if it is from conda-forge.


ExtraDebsLookup = Callable[[Program, FetchContext], str]
# A function that returns the newest downloadable version that satisfies one version requirement.
DownloadLookup = Callable[[str | None, FetchContext], Program | None]


@dataclass(frozen=True, slots=True, kw_only=True)
class ProgramKind:
    """The rules for finding a program on the build host.

    - `executable_pattern` matches the file names of its executables.
    - `install_hint` tells the user how to install another version.
    - `search_dirs` lists the directories to search in addition to PATH.
    - `print_path_args` holds the arguments that make the program print its own path.
    - `find_download` finds a downloadable version if the host has no matching one.
    - `list_extra_debs` returns additional Debian packages for a program found on this host.
    - `is_copied` means that the package contains a copy of this host's program, so it cannot be
      built for another architecture.
    """

    executable_pattern: re.Pattern[str]
    install_hint: str
    search_dirs: str = ""
    print_path_args: tuple[str, ...] = ()
    find_download: DownloadLookup = lambda _constraint, _context: None
    list_extra_debs: ExtraDebsLookup = lambda _program, _context: ""
    is_copied: bool = False


def find_node_in_npm(requirement: str | None, context: FetchContext) -> Program | None:
    """Return the newest matching Node.js version in the npm registry, or None."""
    package = f"node-linux-{ARCHITECTURES[context.target].node}"
    # A temporary directory keeps npm from reading an application's configuration.
    with tempfile.TemporaryDirectory(prefix="stead-npm-") as work_dir:
        exit_code, output = run_tool(
            ["npm", "view", package, "versions", "--json"],
            cwd=Path(work_dir),
            environ=context.environ,
            install=npm.INSTALL_HINT,
        )
    try:
        versions = list(map(str, json.loads(output))) if exit_code == 0 else None
    except ValueError:
        versions = None
    if versions is None:
        raise UnavailableError(
            f"npm package {package}", f"cannot list versions: {extract_error(output)}"
        )
    matching = [
        version
        for version in versions
        if "-" not in version and satisfies_alternative(version, requirement)
    ]
    return Program(version=max(matching, key=parse_version)) if matching else None


def install_python_with_uv(requirement: str | None, context: FetchContext) -> Program | None:
    """Install a matching Python with uv and return it. Return None if uv is not installed."""
    uv = shutil.which("uv", path=context.environ.get("PATH"))
    if uv is None:
        return None
    install_dir = context.cache / "interpreters"  # This directory is visible to build steps.
    make_dirs(install_dir)
    argv = [
        uv,
        "python",
        "install",
        "--no-bin",
        "--install-dir",
        str(install_dir),
        to_python_specifier(requirement),
    ]
    exit_code, output = run_tool(
        argv, cwd=install_dir, environ=context.environ, install="install uv"
    )
    if exit_code != 0:
        raise UnavailableError(
            f"Python {describe_requirement(requirement)}",
            f"uv could not install it: {extract_error(output)}",
            next=(
                "if GitHub is unreachable, set UV_PYTHON_INSTALL_MIRROR to a mirror of "
                "python-build-standalone"
            ),
        )
    kind = PROGRAMS["python"]
    return find_first_match(find_programs(kind, f"{install_dir}/*/bin"), requirement)


def make_debian_lookup(package: str) -> DownloadLookup:
    """Return a function that looks up a server's version in the Debian or Ubuntu archive.

    The included plan downloads the package, so the server need not be installed on the host.
    """

    def find_newest(requirement: str | None, context: FetchContext) -> Program | None:
        version = deb.query_version(package, context)
        return Program(version=version) if satisfies_alternative(version, requirement) else None

    return find_newest


def list_php_extensions(program: Program, context: FetchContext) -> str:
    """Return the Debian packages for common PHP extensions that the host may lack.

    Return an empty string if no archive has them for the host's PHP version.
    """
    series = ".".join(program.version.split(".")[:2])
    names = [f"php{series}-{name}" for name in PHP_EXTENSIONS]
    try:
        return (
            " ".join(names)
            if satisfies_alternative(deb.query_version(names[0], context), series)
            else ""
        )
    except (NotFoundError, UnavailableError):
        return ""


PHP_EXTENSIONS: Final = (
    "xml",
    "bcmath",
    "curl",
    "gd",
    "intl",
    "mbstring",
    "mysql",
    "pgsql",
    "sqlite3",
    "zip",
)
# This pattern never matches. It is used for servers that are always downloaded.
NEVER_MATCHES: Final = re.compile(r"(?!)")
DEBIAN_PACKAGES: Final = {
    "mariadb": "mariadb-server-core",
    "memcached": "memcached",
    "postgresql": "postgresql",
    "redis": "redis-server",
}
PROGRAMS: Final[Mapping[str, ProgramKind]] = {
    "java": ProgramKind(
        executable_pattern=re.compile(r"jlink"),
        search_dirs="/usr/lib/jvm/*/bin",
        install_hint="install a matching JDK (openjdk-VERSION-jdk-headless on Debian, or from https://adoptium.net)",
        is_copied=True,
    ),
    "node": ProgramKind(
        executable_pattern=re.compile(r"node(?:js)?"),
        install_hint="install npm, which can download any Node.js version",
        find_download=find_node_in_npm,
    ),
    "php": ProgramKind(
        executable_pattern=re.compile(r"php(?:\d\.\d+)?"),
        print_path_args=("-r", "echo PHP_BINARY;"),
        install_hint="install a matching PHP version (php-cli on Debian, other versions from https://packages.sury.org/php)",
        list_extra_debs=list_php_extensions,
        is_copied=True,
    ),
    "python": ProgramKind(
        executable_pattern=re.compile(r"python3(?:\.\d+)?"),
        print_path_args=("-Ic", "import sys; print(sys.executable)"),
        install_hint=(
            "install a matching Python version, or install uv, which can download any version"
        ),
        find_download=install_python_with_uv,
        is_copied=True,
    ),
    **{
        name: ProgramKind(
            executable_pattern=NEVER_MATCHES,
            install_hint="build on a Debian release that provides this version",
            find_download=make_debian_lookup(package),
        )
        for name, package in DEBIAN_PACKAGES.items()
    },
}


def choose_program_version(dependency: Ident, context: FetchContext) -> Program:
    """Choose a matching version on the host, or else the newest one that can be downloaded.

    Raise NotFoundError if no version matches.
    """
    kind = PROGRAMS[dependency.name]
    if kind.is_copied and context.target != host_target():
        raise NotFoundError(
            f"{dependency.name} for {context.target}",
            "cannot be cross-compiled, because it is copied from the build host",
            next=f"build it on a native {context.target} host",
        )
    path = context.environ.get("PATH") or HOST_PATH
    on_path = list(find_programs(kind, path))

    @cache
    def list_programs_off_path() -> list[Program]:
        search_dirs = [kind.search_dirs, *iter_version_manager_dirs(dependency.name, path)]
        return list(find_programs(kind, ":".join(search_dirs)))

    first_error: UnavailableError | None = None
    for requirement in split_alternatives(dependency.version):
        program = find_first_match(on_path, requirement)
        if program is None:
            program = find_first_match(list_programs_off_path(), requirement)
        if program is not None:
            return replace(
                program,
                executable=resolve_shim(kind, program.executable),
                extra_debs=kind.list_extra_debs(program, context),
            )
        try:
            if program := kind.find_download(requirement, context):
                return program
        except UnavailableError as error:
            # The host may have another version that the plan accepts.
            first_error = first_error or error
    if first_error is not None:
        raise first_error
    versions = ", ".join(
        dict.fromkeys(candidate.version for candidate in (*on_path, *list_programs_off_path()))
    )
    raise NotFoundError(
        f"{dependency.name} {describe_requirement(dependency.version)}".strip(),
        f"no matching version found to package (versions on this host: {versions or 'none'})",
        next=f"{kind.install_hint}; or specify another version in the plan's deps",
    )


def find_first_match(programs: Iterable[Program], requirement: str | None) -> Program | None:
    return next(
        (program for program in programs if satisfies_alternative(program.version, requirement)),
        None,
    )


def iter_version_manager_dirs(name: str, path: str) -> Iterator[str]:
    """Yield glob patterns for the versions that version managers on PATH have installed.

    This supports asdf, mise, SDKMAN, and pyenv and similar tools.
    """
    for directory in filter(PurePosixPath.is_absolute, map(PurePosixPath, path.split(":"))):
        if directory.name == "shims":
            yield from (
                f"{directory.parent}/versions/*/bin",
                f"{directory.parent}/installs/{name}/*/bin",
            )
        elif directory.parts[-2:] == ("current", "bin"):
            yield f"{directory.parent.parent}/*/bin"


def find_programs(kind: ProgramKind, path: str) -> Iterator[Program]:
    """Yield the matching programs on a search path in order, expanding glob patterns."""
    directories = (
        directory
        for entry in dict.fromkeys(path.split(":"))
        if entry.startswith("/")
        for directory in sorted(Path("/").glob(entry[1:]))
    )
    for directory in directories:
        try:
            files = sorted(
                file for file in directory.iterdir() if kind.executable_pattern.fullmatch(file.name)
            )
        except OSError:
            continue
        for file in files:
            result = run_program([file, "--version"], timeout_s=QUERY_TIMEOUT_S)
            if result.ok and (version := VERSION_PATTERN.search(result.text)):
                yield Program(version=version[0], executable=str(file))


def resolve_shim(kind: ProgramKind, file: str) -> str:
    """Return the real executable behind a version manager's shim.

    The shim itself is unsuitable because it runs different versions in different directories.
    """
    if not kind.print_path_args:
        return file
    result = run_program([file, *kind.print_path_args], timeout_s=QUERY_TIMEOUT_S)
    reported_path = result.text.strip()
    return reported_path if reported_path.startswith("/") else file
