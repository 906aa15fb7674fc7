"""Read the file names and the relevant file contents of an application.

The files are the same ones that a build would copy, ordered from shallowest to deepest.

Source code is only searched for hints, so the size and number of source files are limited, and
skipped files are reported. Essential files, such as manifests, are exempt from those limits, and
failing to read one is an error. An unreadable hint, such as .env.example, is only reported.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Final

from builder.detect.application import TEST_PATH, Application
from builder.detect.file_names import SOURCE_SUFFIXES, allows_latin1, is_essential, is_hint
from builder.plan.source import FolderSource
from builder.source.folder import WHOLE_DIRECTORY, select_files
from steadlib.errors import FormatError, SteadError
from steadlib.files import read_text
from steadlib.limits import LOCK_FILE_MAX
from steadlib.text import decode_text, normalize_newlines

# The maximum number of source files to read. Entry points are usually near the top of the tree.
SOURCE_FILES_MAX: Final = 400
# The maximum size of a source file in bytes. Larger files are assumed to be generated.
TEXT_MAX: Final = 200_000
SEARCHED_SUFFIXES: Final = SOURCE_SUFFIXES | {
    ".gradle",
    ".ac",
    ".am",
    ".in",
    ".toml",
    ".properties",
    ".yml",
    ".yaml",
    ".xml",
    ".txt",
    ".mod",
}
SEARCHED_LOCKS: Final = frozenset(
    {"Cargo.lock", "npm-shrinkwrap.json", "package-lock.json", "pnpm-lock.yaml", "yarn.lock"}
)
PLAN_FILE: Final = re.compile(r"habitat/(?:[^/]+/)?plan\.(?:toml|sh)")
SKIPPED_DIRECTORIES: Final = frozenset(
    {"node_modules", "vendor", "third_party", "habitat", "site-packages"}
)


def read_snapshot(
    app_dir: Path, *, without: Collection[Path] = (), source: FolderSource = WHOLE_DIRECTORY
) -> Application:
    """Read a directory into an Application."""
    names = [
        path.relative_to(app_dir).as_posix()
        for path in select_files(source, app_dir, without=without).files
    ]
    # habitat/plan.toml belongs to the web process, and habitat/NAME/plan.toml to the process NAME.
    plan_names = {name.split("/")[1] for name in names if PLAN_FILE.fullmatch(name)}
    planned_processes = frozenset(
        "web" if name.startswith("plan.") else name for name in plan_names
    )
    names = sorted(
        (name for name in names if not name.startswith("habitat/")),
        key=lambda name: (name.count("/"), name),
    )
    texts: dict[str, str] = {}
    unreadable: dict[str, SteadError] = {}
    unsearched: dict[str, str] = {}
    source_file_count = 0
    for name in names:
        path = PurePosixPath(name)
        if not SKIPPED_DIRECTORIES.isdisjoint(path.parts):
            continue
        if is_essential(name) or is_hint(name):
            try:
                texts[name] = read_declaration(app_dir, name, as_hint=is_hint(name))
            except SteadError as error:
                unreadable[name] = error
        elif path.suffix in SEARCHED_SUFFIXES or (not path.suffix and is_script(app_dir / name)):
            if source_file_count < SOURCE_FILES_MAX:
                text, reason = read_source_text(app_dir / name)
            else:
                text, reason = None, f"over the limit of {SOURCE_FILES_MAX} files"
            if text is not None:
                texts[name] = text
                source_file_count += 1
            elif (path.suffix in SOURCE_SUFFIXES or not path.suffix) and not TEST_PATH.search(name):
                unsearched[name] = reason
    return Application(
        name=app_dir.name,
        files=tuple(names),
        texts=texts,
        planned_processes=planned_processes,
        read_errors={name: error for name, error in unreadable.items() if not is_hint(name)},
        unreadable_hints={name: error.cause for name, error in unreadable.items() if is_hint(name)},
        skip_reasons=unsearched,
        lock_texts=read_lock_texts(app_dir, SEARCHED_LOCKS.intersection(names)),
    )


def read_declaration(app_dir: Path, name: str, *, as_hint: bool) -> str:
    """Read a manifest or a hint. Only Stead reads a hint, so it may have another encoding."""
    try:
        return read_text(app_dir / name, limit=LOCK_FILE_MAX, thing=name)
    except FormatError as error:
        with suppress(OSError, UnicodeError):
            if is_in_latin_1(error) and (as_hint or allows_latin1(name)):
                return (app_dir / name).read_text("latin-1")
            encoding = str(error.data.get("encoding"))
            if as_hint and encoding.startswith("UTF-16"):
                return (app_dir / name).read_text(encoding)
        raise


def read_lock_texts(app_dir: Path, names: Collection[str]) -> dict[str, str]:
    texts = {}
    for name in names:
        with suppress(SteadError):  # The build reports a lock file that cannot be read.
            texts[name] = read_text(app_dir / name, limit=LOCK_FILE_MAX)
    return texts


def is_script(path: Path) -> bool:
    """Return whether a file starts with a shebang."""
    try:
        with path.open("rb") as stream:
            return stream.read(2) == b"#!"
    except OSError:
        return False


def read_source_text(path: Path) -> tuple[str | None, str]:
    """Return (text, "") for a source file, or (None, reason) if it can't be searched.

    Source code may declare an encoding other than UTF-8. Such files are decoded as Latin-1, which
    is sufficient because the search patterns are ASCII.
    """
    try:
        if not path.is_file():
            return None, "not a file"
        if path.stat().st_size > TEXT_MAX:
            return None, f"larger than {TEXT_MAX // 1000} KB"
        data = path.read_bytes()
    except OSError as error:
        return None, str(error.strerror).lower()
    try:
        return normalize_newlines(decode_text(data, subject=path.name)), ""
    except FormatError as error:
        if is_in_latin_1(error):
            return normalize_newlines(data.decode("latin-1")), ""
        if error.data.get("binary"):
            return None, "binary file"
        return None, f"encoded as {error.data['encoding']}"


def is_in_latin_1(error: SteadError) -> bool:
    """Return whether a decoding error indicates an ASCII-compatible, non-UTF-8 encoding.

    This is false for UTF-16 and binary files.
    """
    # The error has a "line" only if the file is text with an invalid byte on that line.
    return isinstance(error, FormatError) and "line" in error.data and not error.data.get("binary")
