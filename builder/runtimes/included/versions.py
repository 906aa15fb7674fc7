"""Find the versions of a program from which an included package can be built.

An included package is built from a plan that ships with Stead, such as the one for PHP.

Versions on the build host are preferred to those in a package index. The program that the user's
own commands would run comes first, so that build steps and services use the same version.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from pathlib import Path, PurePosixPath
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from builder.conda.core.environment import Environment
from builder.execution.environment import HOST_PATH
from builder.plan.accepted_version import (
    describe_requirement,
    satisfies_alternative,
    split_alternatives,
)
from builder.plan.runtime_series import get_series
from builder.source import deb
from builder.source.scheme import FetchContext
from hart.ident import Ident
from hart.target import host_target
from steadlib.errors import NotFoundError, UnavailableError
from steadlib.linux.program import run_program

QUERY_TIMEOUT_S: Final = 30.0  # The timeout allows for a cold start on a busy machine.
RUNTIME_COMMANDS: Final = {"java": "jlink", "node": "node", "python": "python3"}
VERSION_PATTERN: Final = re.compile(r"\d+(?:\.\d+)+")  # For example, 3.12.1.


class Program(Struct, frozen=True, kw_only=True):
    """A specific version of a program.

    `executable` is its path on this host, or empty if the plan downloads the program. `extra_debs`
    lists Debian packages that provide additional components.
    """

    version: str
    executable: str = ""
    extra_debs: str = ""
    environment: Environment | None = None  # The solved `deps`, if it is from conda-forge.
    extensions: frozenset[str] = frozenset()  # The extensions that are added to PostgreSQL.


ExtraDebsLookup = Callable[[Program, FetchContext], str]
# A function that returns the newest downloadable version that satisfies one version requirement.
DownloadLookup = Callable[[str | None, FetchContext], Program | None]


class ProgramKind(Struct, frozen=True, kw_only=True):
    """The rules for finding a program on the build host.

    - `executable_pattern` matches the file names of its executables.
    - `install_hint` tells the user how to install another version.
    - `print_path_args` holds the arguments that make the program print its own path.
    - `find_download` finds a downloadable version if the host has no matching one.
    - `list_extra_debs` returns additional Debian packages for a program found on this host.
    - `is_copied` means that the package contains a copy of this host's program, so it cannot be
      built for another architecture.
    """

    executable_pattern: re.Pattern[str]
    install_hint: str
    print_path_args: tuple[str, ...] = ()
    find_download: DownloadLookup = lambda _constraint, _context: None
    list_extra_debs: ExtraDebsLookup = lambda _program, _context: ""
    is_copied: bool = False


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
    except NotFoundError, UnavailableError:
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
    # New servers come from conda-forge, but existing ones are updated from Debian.
    "postgresql": "postgresql",
    "redis": "redis-server",
}
PROGRAMS: Final[Mapping[str, ProgramKind]] = {
    "php": ProgramKind(
        executable_pattern=re.compile(r"php(?:\d\.\d+)?"),
        print_path_args=("-r", "echo PHP_BINARY;"),
        install_hint="install a matching PHP version (php-cli on Debian, other versions from https://packages.sury.org/php)",
        list_extra_debs=list_php_extensions,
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


def find_series_on_path(dependency: Ident, context: FetchContext) -> str | None:
    """Return the series of this machine's runtime, if the dependency prefers no other.

    Without a lock file, that is the series which the application is known to work with.
    """
    command = RUNTIME_COMMANDS.get(dependency.name)
    file = command and shutil.which(command, path=context.environ.get("PATH") or HOST_PATH)
    if not file:
        return None
    result = run_program([file, "--version"], timeout_s=QUERY_TIMEOUT_S)
    if not result.ok or not (version := VERSION_PATTERN.search(result.text)):
        return None
    series = get_series(dependency.name, version[0])
    preferred = split_alternatives(dependency.version)[0]
    return series if satisfies_alternative(f"{series}.999", preferred) else None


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
        search_dirs = iter_version_manager_dirs(dependency.name, path)
        return list(find_programs(kind, ":".join(search_dirs)))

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
        if program := kind.find_download(requirement, context):
            return program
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

    This supports asdf, mise and phpenv.
    """
    for directory in filter(PurePosixPath.is_absolute, map(PurePosixPath, path.split(":"))):
        if directory.name == "shims":
            yield from (
                f"{directory.parent}/versions/*/bin",
                f"{directory.parent}/installs/{name}/*/bin",
            )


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
