"""Read and write metafiles, the small text files that hold a package's metadata.

Parsing is as lenient as in Habitat, and ignores extra whitespace, CRLF, unknown files and invalid
values. Only IDENT, TARGET and the dependency lists must be valid. Output is sorted and
deterministic, and empty files are omitted.

Absolute paths refer to the build root, which is BUILD_ROOT or `/hab` by default. `reroot` rewrites
them for a relocatable package.

Dependency and path lists are computed by `hart/closure.py`, and FILES is handled by
`hart/file_list.py`.
"""

from __future__ import annotations

import errno
import os
import re
import stat
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from hart.closure import environment, merge_tdeps, runtime_environment, runtime_path, transitive
from hart.ident import Ident
from hart.root import DEFAULT_ROOT, Root
from hart.target import Target
from steadlib.errors import FormatError, LimitError, NotFoundError
from steadlib.files import get_mode, translate_os_errors
from steadlib.limits import METAFILE_MAX, METAFILES_MAX

__all__ = [
    "INDEXED",
    "METAFILES",
    "Metadata",
    "environment",
    "merge_tdeps",
    "parse",
    "read",
    "render",
    "reroot",
    "runtime_environment",
    "runtime_path",
    "transitive",
]

# These tables map metafile names to Metadata attributes, grouped by the format of the value.
# IDENTS has one ident per line, PATHS a colon-separated list, VALUES `key=value` lines, and LISTS
# `key=word word` lines. FLAGS and WORDS have a single value, and TEXTS are stored verbatim.
IDENTS = {
    "DEPS": "deps",
    "TDEPS": "tdeps",
    "BUILD_DEPS": "build_deps",
    "BUILD_TDEPS": "build_tdeps",
}
PATHS = {
    "PATH": "path",
    "RUNTIME_PATH": "runtime_path",
    "LD_RUN_PATH": "ld_run_path",
    "PKG_CONFIG_PATH": "pkg_config_path",
}
VALUES = {
    "EXPORTS": "exports",
    "RUNTIME_ENVIRONMENT": "runtime_environment",
    "BUILDTIME_ENVIRONMENT": "buildtime_environment",
}
LISTS = {
    "BINDS": "binds",
    "BINDS_OPTIONAL": "binds_optional",
    "RUNTIME_ENVIRONMENT_PROVENANCE": "runtime_environment_provenance",
    "BUILDTIME_ENVIRONMENT_PROVENANCE": "buildtime_environment_provenance",
}
FLAGS = {"CFLAGS": "cflags", "CPPFLAGS": "cppflags", "CXXFLAGS": "cxxflags", "LDFLAGS": "ldflags"}
WORDS = {
    "SVC_USER": "svc_user",
    "SVC_GROUP": "svc_group",
    "SHUTDOWN_SIGNAL": "shutdown_signal",
    "BUILD_ROOT": "build_root",
}
TEXTS = {
    "MANIFEST": "manifest",
    "default.toml": "default_config",
    "config.schema.json": "schema",
    "service.toml": "service",
    "bundle.toml": "bundle",
}
OTHERS = {
    "IDENT",
    "TARGET",
    "INTERPRETERS",
    "EXPOSES",
    "SHUTDOWN_TIMEOUT",
    "PACKAGE_TYPE",
    "RELOCATABLE",
    "TEMPLATES",
    "STEAD_ONLY",
}

# The files that make up a Metadata object.
INDEXED = frozenset({*IDENTS, *PATHS, *VALUES, *LISTS, *FLAGS, *WORDS, *TEXTS, *OTHERS})
# IDENT is read last. If it still exists then, the release was not removed while the other files
# were being read.
IN_ORDER = (*sorted(INDEXED - {"IDENT"}), "IDENT")
# The metadata files that the builder generates.
METAFILES = (INDEXED - {"default.toml", "config.schema.json", "service.toml", "bundle.toml"}) | {
    "FILES"
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Metadata:
    """A package's metadata.

    Paths are absolute, `exposes` contains port numbers, and documents such as `manifest` are stored
    verbatim.
    """

    ident: Ident
    target: Target
    deps: tuple[Ident, ...] = ()
    tdeps: tuple[Ident, ...] = ()  # The transitive dependencies.
    build_deps: tuple[Ident, ...] = ()
    build_tdeps: tuple[Ident, ...] = ()
    path: tuple[str, ...] = ()
    runtime_path: tuple[str, ...] = ()
    ld_run_path: tuple[str, ...] = ()
    pkg_config_path: tuple[str, ...] = ()
    interpreters: tuple[str, ...] = ()
    cflags: str = ""
    cppflags: str = ""
    cxxflags: str = ""
    ldflags: str = ""
    # Excludes PATH, which is in runtime_path.
    runtime_environment: Mapping[str, str] = field(default_factory=dict)
    # Maps each variable to the packages that set it.
    runtime_environment_provenance: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    buildtime_environment: Mapping[str, str] = field(default_factory=dict)
    buildtime_environment_provenance: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    exports: Mapping[str, str] = field(default_factory=dict)
    exposes: tuple[int, ...] = ()
    binds: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    binds_optional: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    svc_user: str | None = None
    svc_group: str | None = None
    shutdown_signal: str | None = None
    shutdown_timeout_s: float | None = None
    package_type: str = "standard"
    manifest: str = ""
    default_config: str = ""
    schema: str | None = None  # The content of config.schema.json.
    service: str | None = None  # The content of service.toml.
    # The content of bundle.toml, which lists services that are loaded together.
    bundle: str | None = None
    build_root: str | None = None  # None means /hab.
    relocatable: bool = False
    # Whether installing under another root rewrites files (see installed/relocation.py).
    has_relocations: bool = False
    rewrites_root: bool = False  # The same, for files that also name other packages or services.
    strict_templates: bool = False
    # The reasons why Habitat's supervisor cannot run the package, one per template.
    stead_only: tuple[str, ...] = ()
    is_service: bool = False  # Whether the package has SVC_USER or a run hook.

    @property
    def prefix(self) -> str:
        """The release's path below its build root."""
        return f"{(self.build_root or str(DEFAULT_ROOT)).rstrip('/')}/pkgs/{self.ident}"


def parse(files: Mapping[str, bytes]) -> Metadata:
    """Parse a mapping from metafile names to their contents.

    If the names include `hooks/run` or `run`, the package is a service even without SVC_USER. Raise
    FormatError if IDENT, TARGET or a dependency list is invalid.
    """
    for name in ("IDENT", "TARGET"):
        if not _read_text(files, name):
            raise FormatError(
                "package",
                f"has no metafile {name}",
                next="check that this is a package and that it is not damaged",
            )
    ident = Ident.parse_full(_read_text(files, "IDENT"))
    target = Target.parse(_read_text(files, "TARGET"))
    is_windows = target.endswith("windows")
    fields = _parse_table_fields(files, ident, is_windows=is_windows)
    ports = map(port_number, _read_text(files, "EXPOSES").split())
    metadata = Metadata(
        ident=ident,
        target=target,
        interpreters=tuple(line.strip() for line in _read_lines(files, "INTERPRETERS")),
        exposes=tuple(port for port in ports if port),
        shutdown_timeout_s=seconds(_read_text(files, "SHUTDOWN_TIMEOUT")),
        package_type=_read_text(files, "PACKAGE_TYPE") or "standard",
        relocatable=_read_text(files, "RELOCATABLE") in ("yes", "rewrite", "root"),
        rewrites_root=_read_text(files, "RELOCATABLE") == "root",
        has_relocations=_read_text(files, "RELOCATABLE") == "rewrite",
        strict_templates=_read_text(files, "TEMPLATES") == "strict",
        stead_only=tuple(line.strip() for line in _read_lines(files, "STEAD_ONLY")),
        is_service=fields["svc_user"] is not None or "hooks/run" in files or "run" in files,
        **fields,
    )
    if not is_windows:
        # Drop the PATH entries that point outside the package.
        metadata = replace(
            metadata,
            path=tuple(entry for entry in metadata.path if under(entry, own_prefixes(metadata))),
        )
    return metadata


def _parse_table_fields(
    files: Mapping[str, bytes], ident: Ident, *, is_windows: bool
) -> dict[str, Any]:
    """Return the Metadata attributes that the tables at the top of this module describe."""
    fields: dict[str, Any] = {
        attribute: _read_dependencies(files, name, ident) for name, attribute in IDENTS.items()
    }
    separator = ";" if is_windows else ":"
    for name, attribute in PATHS.items():
        entries = [entry.strip() for entry in _read_text(files, name).split(separator)]
        fields[attribute] = tuple(
            entry for entry in entries if entry and (is_windows or is_plain_path(entry))
        )
    fields |= {attribute: pairs(_read_lines(files, name)) for name, attribute in VALUES.items()}
    # This legacy entry is superseded by RUNTIME_PATH.
    fields["runtime_environment"].pop("PATH", None)
    for name, attribute in LISTS.items():
        fields[attribute] = {
            key: tuple(value.split()) for key, value in pairs(_read_lines(files, name)).items()
        }
    fields |= {attribute: _read_text(files, name) for name, attribute in FLAGS.items()}
    fields |= {attribute: _read_text(files, name) or None for name, attribute in WORDS.items()}
    fields |= {
        attribute: files[name].decode(errors="replace")
        for name, attribute in TEXTS.items()
        if name in files
    }
    return fields


def _read_dependencies(files: Mapping[str, bytes], name: str, ident: Ident) -> tuple[Ident, ...]:
    """Parse one of the dependency lists of the package `ident`, removing duplicates."""
    try:
        dependencies = [Ident.parse_full(line) for line in _read_lines(files, name)]
    except FormatError as error:
        raise FormatError(
            f"package {ident}", f"metafile {name}: {error.thing} {error.cause}"
        ) from error
    if ident in dependencies:
        raise FormatError(
            f"package {ident}", f"metafile {name} lists the package as its own dependency"
        )
    # In a transitive list, the last occurrence of a dependency determines its position.
    return once(dependencies, last="TDEPS" in name)


def _decode(files: Mapping[str, bytes], name: str) -> str:
    # The kernel does not accept NUL in strings.
    return files.get(name, b"").decode(errors="replace").replace("\0", "\ufffd")


def _read_text(files: Mapping[str, bytes], name: str) -> str:
    return _decode(files, name).strip()


def _read_lines(files: Mapping[str, bytes], name: str) -> list[str]:
    return [line.rstrip("\r") for line in _decode(files, name).split("\n") if line.strip()]


def render(meta: Metadata) -> dict[str, bytes]:
    """Return a package's non-empty metafiles, sorted by name.

    This is the inverse of `parse`. FILES is not included, because it is generated from the finished
    tree.
    """
    files: dict[str, str] = {"IDENT": f"{meta.ident}\n", "TARGET": f"{meta.target}\n"}

    def add_file(name: str, lines: Iterable[str]) -> None:
        listed = list(lines)
        if any("\n" in line or "\r" in line or "\0" in line for line in listed):
            raise FormatError(
                f"metafile {name} of {meta.ident}",
                "a value has a line break, which the format does not support",
            )
        if text := "".join(f"{line}\n" for line in listed if line):
            files[name] = text

    for name, attribute in IDENTS.items():
        add_file(name, map(str, getattr(meta, attribute)))
    for name, attribute in PATHS.items():
        add_file(name, [":".join(getattr(meta, attribute))])
    for name, attribute in VALUES.items():
        values = sorted(getattr(meta, attribute).items())
        add_file(name, (f"{checked(key, name)}={value}" for key, value in values))
    for name, attribute in LISTS.items():
        word_lists = sorted(getattr(meta, attribute).items())
        add_file(name, (f"{checked(key, name)}={' '.join(words)}" for key, words in word_lists))
    for name, attribute in {**FLAGS, **WORDS}.items():
        add_file(name, [getattr(meta, attribute) or ""])
    add_file("INTERPRETERS", meta.interpreters)
    add_file("EXPOSES", [" ".join(map(str, meta.exposes))])
    add_file(
        "SHUTDOWN_TIMEOUT",
        [] if meta.shutdown_timeout_s is None else [whole(meta.shutdown_timeout_s)],
    )
    add_file("PACKAGE_TYPE", [] if meta.package_type == "standard" else [meta.package_type])
    relocation = "rewrite" if meta.has_relocations else "yes"
    if meta.rewrites_root:
        relocation = "root"
    add_file("RELOCATABLE", [relocation] if meta.relocatable else [])
    add_file("TEMPLATES", ["strict"] if meta.strict_templates else [])
    add_file("STEAD_ONLY", meta.stead_only)
    for name, attribute in TEXTS.items():
        content = getattr(meta, attribute)
        if content is not None:
            files[name] = content
    written_even_if_empty = ("config.schema.json", "service.toml", "bundle.toml")
    return {
        name: text.encode()
        for name, text in sorted(files.items())
        if text or name in written_even_if_empty
    }


def read(directory: Path, root: Root | None = None) -> Metadata:
    """Read the metadata of an extracted release.

    If `root` is given, the paths of a relocatable package are rewritten for that root.
    """
    if not stat.S_ISDIR(get_mode(directory)):
        raise NotFoundError(str(directory), "no such directory")
    with translate_os_errors(directory):
        # For a run hook, `parse` only needs to know that it exists.
        files = {
            name: b"" for name in ("run", "hooks/run") if stat.S_ISREG(get_mode(directory / name))
        }
        for name in IN_ORDER:
            # Most files are missing, and building a Path would cost more than the failed open.
            if (data := read_bounded(f"{directory}/{name}")) is not None:
                files[name] = data
    if sum(map(len, files.values())) > METAFILES_MAX:
        raise LimitError(
            str(directory), f"its metafiles are larger than {METAFILES_MAX} bytes in total"
        )
    meta = parse(files)
    return reroot(meta, root.path) if root is not None else meta


def read_bounded(path: Path | str, limit: int = METAFILE_MAX) -> bytes | None:
    """Read a small file, or return None if it does not exist.

    Raise FormatError for a link or a directory, and LimitError if the file exceeds `limit` bytes.
    """
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        if error.errno == errno.ELOOP:
            raise FormatError(str(path), "is a link, but must be a file") from error
        raise
    try:
        source = os.fdopen(fd, "rb")
    except IsADirectoryError as error:
        os.close(fd)
        raise FormatError(str(path), "is a directory, but must be a file") from error
    with source:
        data = source.read(limit + 1)
    if len(data) > limit:
        raise LimitError(str(path), f"is larger than {limit} bytes")
    return data


def reroot(meta: Metadata, root: Path) -> Metadata:
    """Return the metadata with its paths moved to `root`, if the package is relocatable."""
    build_root = meta.build_root or str(DEFAULT_ROOT)
    old_prefix = f"{build_root.rstrip('/')}/pkgs/"
    new_prefix = f"{str(root).rstrip('/')}/pkgs/"
    if not meta.relocatable or old_prefix == new_prefix:
        return meta
    # Match only at the start of a path, as in `a:/hab/pkgs/` or `-I/hab/pkgs/`, so that
    # /x/hab/pkgs/ is left alone.
    prefix_pattern = re.compile(rf"(?P<before>^|[\s:;,='\"]|(?<=-[IL])){re.escape(old_prefix)}")

    def move_prefix(text: str) -> str:
        if old_prefix not in text:
            return text
        return prefix_pattern.sub(lambda match: match["before"] + new_prefix, text)

    fields: dict[str, Any] = {
        name: tuple(map(move_prefix, getattr(meta, name)))
        for name in (*PATHS.values(), "interpreters")
    }
    fields |= {name: move_prefix(getattr(meta, name)) for name in FLAGS.values()}
    for name in ("runtime_environment", "buildtime_environment"):
        fields[name] = {key: move_prefix(value) for key, value in getattr(meta, name).items()}
    return replace(meta, **fields)


def for_any_root(meta: Metadata) -> Metadata:
    """Return a relocatable package's metadata as it is published, with paths under /hab."""
    moved = reroot(replace(meta, relocatable=True), DEFAULT_ROOT)
    packages = f"{str(meta.build_root or DEFAULT_ROOT).rstrip('/')}/pkgs/"
    return replace(
        moved, build_root=None, manifest=meta.manifest.replace(packages, f"{DEFAULT_ROOT}/pkgs/")
    )


def own_prefixes(meta: Metadata) -> tuple[str, ...]:
    """Return the directories in which the release itself may be installed."""
    return (meta.prefix, f"/opt/hab/pkgs/{meta.ident}")  # Habitat uses the second prefix on macOS.


def once(idents: list[Ident], *, last: bool) -> tuple[Ident, ...]:
    """Remove duplicates, keeping the first occurrence, or the last if `last` is true."""
    if last:
        return tuple(dict.fromkeys(reversed(idents)))[::-1]
    return tuple(dict.fromkeys(idents))


def is_plain_path(entry: str) -> bool:
    """Return whether a PATH entry is absolute and has no unprintable characters."""
    return entry.startswith("/") and entry.isprintable()


def under(path: str, prefixes: tuple[str, ...]) -> bool:
    """Return whether `path` is one of the directories in `prefixes` or is inside one."""
    path = os.path.normpath(path)
    return any(path == prefix or path.startswith(prefix + "/") for prefix in prefixes)


def pairs(lines: Iterable[str]) -> dict[str, str]:
    """Parse `key=value` lines by splitting at the first `=`. Other lines are ignored."""
    split = (line.partition("=") for line in lines)
    return {key.strip(): value for key, equals, value in split if equals and key.strip()}


def checked(key: str, name: str) -> str:
    """Return `key`, or raise FormatError if it cannot be written to the metafile `name`."""
    if not key or "=" in key or key != key.strip():
        raise FormatError(f"metafile {name}", f"{key!r} is not a valid name")
    return key


def port_number(word: str) -> int:
    """Parse a port number, returning 0 if it is invalid."""
    return int(word) if re.fullmatch(r"[0-9]{1,5}", word) and 0 < int(word) <= 65535 else 0


def seconds(word: str) -> float | None:
    """Parse a whole number of seconds, returning None if it is invalid."""
    return float(word) if re.fullmatch(r"[0-9]{1,9}", word) else None


def whole(duration_s: float) -> str:
    """Format SHUTDOWN_TIMEOUT as whole seconds, the only form that other readers accept."""
    if duration_s != int(duration_s) or not 0 <= duration_s < 10**9:
        raise FormatError(
            "metafile SHUTDOWN_TIMEOUT", f"{duration_s} is not a whole number of seconds"
        )
    return str(int(duration_s))
