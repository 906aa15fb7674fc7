"""Parse requirements.txt files as written by pip-compile, uv and Poetry."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator
from typing import Final

from msgspec import Struct
from packaging.requirements import InvalidRequirement, Requirement
from packaging.utils import (
    InvalidSdistFilename,
    InvalidWheelFilename,
    parse_sdist_filename,
    parse_wheel_filename,
)

from builder.source.lock_files.python_formats.package import (
    LockedPackage,
    PackageSelector,
    normalize_name,
)
from steadlib.errors import PlanError

COMMENT: Final = re.compile(r"(^|\s+)#.*$")
# Captures the option and its value in "-r base.txt" or "--index-url=https://...".
OPTION: Final = re.compile(r"(-[a-zA-Z]|--[a-z-]+)(?:\s*=\s*|\s*)(.*)")
INCLUDE_OPTIONS: Final = ("-r", "--requirement")
EDITABLE_OPTIONS: Final = ("-e", "--editable")
IGNORED_OPTIONS: Final = (
    "-c",
    "--constraint",
    "--require-hashes",
    "--no-deps",
    "--no-binary",
    "--only-binary",
    "--prefer-binary",
    "--pre",
)
# These options are passed to pip unchanged.
INDEX_OPTIONS: Final = (
    "-i",
    "--index-url",
    "--extra-index-url",
    "-f",
    "--find-links",
    "--trusted-host",
    "--no-index",
)


class Requirements(Struct, frozen=True, kw_only=True):
    """The packages, pip options and included files of a requirements file."""

    packages: tuple[LockedPackage, ...]
    options: tuple[str, ...]
    included: tuple[str, ...]


def read(name: str, load: Callable[[str], str], selection: PackageSelector | None) -> Requirements:
    """Parse a requirements file and the files that it includes.

    `load` takes a file name and returns the file's text. If `selection` is None, all environment
    markers are treated as true.
    """
    packages: list[LockedPackage] = []
    options: list[str] = []
    filenames = [name]
    for filename in filenames:  # Included files are appended to the list during iteration.
        for line in iter_logical_lines(load(filename)):
            if line.startswith("-"):
                option, value = split_option(line)
                if option in INCLUDE_OPTIONS:
                    directory, slash, _ = filename.rpartition("/")
                    path = value if value.startswith("/") else f"{directory}{slash}{value}"
                    if path not in filenames:
                        filenames.append(path)
                elif option in INDEX_OPTIONS:
                    options.append(line)
                elif option in EDITABLE_OPTIONS:
                    if not is_application_path(value):
                        packages.append(
                            LockedPackage(
                                name=value, source_description="a local directory or a repository"
                            )
                        )
                elif option not in IGNORED_OPTIONS:
                    raise PlanError("lock file", f"has an option that is not supported: {line}")
            elif (package := parse_requirement(line, selection)) is not None:
                packages.append(package)
    return Requirements(
        packages=tuple(packages), options=tuple(options), included=tuple(filenames[1:])
    )


def split_option(line: str) -> tuple[str, str]:
    """Split a line that starts with a dash into the option and its value, which may be empty."""
    match = OPTION.fullmatch(line)
    if match is None:
        return line, ""
    option, value = match.groups()
    return option, value.strip()


def iter_logical_lines(text: str) -> Iterator[str]:
    """Yield the lines of a file, removing comments and joining backslash continuations."""
    logical_line = ""
    for raw_line in text.splitlines():
        line = COMMENT.sub("", raw_line).strip()
        if line.endswith("\\"):
            logical_line += f"{line[:-1]} "
            continue
        if logical_line := (logical_line + line).strip():
            yield logical_line
        logical_line = ""
    if logical_line.strip():
        yield logical_line.strip()


def is_application_path(value: str) -> bool:
    """Return whether a requirement's path refers to the application itself."""
    return value.removeprefix("file:").partition("[")[0].rstrip("/") in (".", "")


def parse_requirement(line: str, selection: PackageSelector | None) -> LockedPackage | None:
    """Parse a requirement line.

    Return None if the line refers to the application itself or does not apply to the selected
    environment.
    """
    # For example, "six==1.16.0 --hash=sha256:..." becomes "six==1.16.0" and "hash=sha256:...".
    text, *options = re.split(r"\s--(?=hash|config-settings|global-option)", line)
    text = text.strip()
    hashes = tuple(
        # The value follows either "=" or a space.
        option.partition("=")[2].strip() or option.partition(" ")[2].strip()
        for option in options
        if option.startswith("hash")
    )
    if is_application_path(text):
        return None
    # The line is a URL, such as git+https://..., or a path that starts with "/", "./" or "../".
    if re.match(r"(https?|file|git\+\w+|hg\+\w+|svn\+\w+|bzr\+\w+)://|\.{0,2}/", text):
        return parse_url_requirement("", text.partition(" ")[0], hashes)
    try:
        requirement = Requirement(text)
    except InvalidRequirement as error:
        raise PlanError(
            "lock file", f"has a line that is not a requirement: {text[:200]}"
        ) from error
    if selection is not None and not selection.matches_marker(str(requirement.marker or "")):
        return None
    if requirement.url:
        return parse_url_requirement(normalize_name(requirement.name), requirement.url, hashes)
    pins = [
        part
        for part in requirement.specifier
        if part.operator in ("==", "===") and not part.version.endswith(".*")
    ]
    return LockedPackage(
        name=normalize_name(requirement.name),
        version=pins[0].version if len(pins) == 1 else "",
        hashes=hashes,
    )


def parse_url_requirement(name: str, url: str, hashes: tuple[str, ...]) -> LockedPackage:
    """Build the package for a direct URL, whose fragment may contain a hash."""
    address, _, fragment = url.partition("#")
    if hash_match := re.search(r"(sha256|sha384|sha512)=([0-9a-f]+)", fragment):
        algorithm, digest = hash_match.groups()
        hashes = (*hashes, f"{algorithm}:{digest}")
    filename = address.rpartition("/")[2]
    if not address.startswith(("https://", "http://")):
        return LockedPackage(
            name=name or shlex.quote(address),
            source_description="a local directory or a repository",
        )
    try:
        if filename.endswith(".whl"):
            parsed_name, version, _, _ = parse_wheel_filename(filename)
        else:
            parsed_name, version = parse_sdist_filename(filename)
    except InvalidWheelFilename, InvalidSdistFilename:
        return LockedPackage(name=name or address, url=address, hashes=hashes)
    return LockedPackage(name=name or parsed_name, version=str(version), url=address, hashes=hashes)
