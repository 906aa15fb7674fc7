"""Fetch all packages of a lock file and cache them for later builds.

The package manager downloads the packages with its own configuration and verifies the hashes in the
lock file. No code from a package is run.

The result is a read-only directory whose name is a hash of all inputs of the fetch. The directory
is created atomically.
"""

from __future__ import annotations

import hashlib
import re
import shutil
import tempfile
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Final

from msgspec import Struct

from builder.plan.lock_kinds import kind_of
from builder.plan.source import LockSource
from builder.source.cache import sha256_of
from builder.source.scheme import FetchContext
from steadlib.errors import NotFoundError
from steadlib.files import is_visible_file, make_dirs, read_text, translate_os_errors
from steadlib.limits import LOCK_FILE_MAX

LISTING_FILE: Final = ".packages.txt"
INSTALL_DIR: Final = ".installed"
# Increment this version whenever the same lock file would produce different directory contents.
CACHE_FORMAT_VERSION: Final = "4"
# Matches the path in references such as "file:vendor/a.tgz" and "a@./vendor/a.tgz".
LOCAL_ARCHIVE: Final = re.compile(r"(?:file:|@(?=\.\.?/))([^\s\"'#]+\.(?:tgz|tar\.gz|tar))")


class LockFetch(Struct, frozen=True, kw_only=True):
    """The parameters for fetching the packages of one lock file.

    `source` is the plan's entry for the lock file. `output_dir` is an empty directory that receives
    the files that build steps will read. `work_dir` is an empty scratch directory for the package
    manager.
    """

    source: LockSource
    lock_file: Path
    output_dir: Path
    work_dir: Path
    context: FetchContext

    @property
    def listing_path(self) -> Path:
        """The path of an optional package list, which steps see as `$sources/KIND.txt`."""
        return self.output_dir / LISTING_FILE

    @property
    def install_dir(self) -> Path:
        """The directory into which the packages are installed if the plan requests it."""
        return self.output_dir / INSTALL_DIR

    @property
    def app_dir(self) -> Path:
        """The directory that contains the lock file and the application's manifest."""
        return self.lock_file.parent


def fetch_locked_packages(
    source: LockSource, application: Path, context: FetchContext, report: Callable[[str], None]
) -> tuple[str, Path]:
    """Fetch a lock file's packages unless they are already cached.

    Return the name of the lock file's kind and the directory that contains the packages.
    """
    file = application / source.path
    kind = kind_of(source.path)
    assert kind is not None, source
    if not file.is_file():
        raise NotFoundError(
            f"lock file {source.path}",
            f"is not a file in {application}",
            next=f"to create one: {context.pin_command}",
        )
    # Reading the file checks its size and encoding. A go.sum or requirements file is empty if the
    # application has no dependencies.
    may_be_empty = file.suffix in (".sum", ".txt")
    text = read_text(
        file, limit=LOCK_FILE_MAX, thing=f"lock file {source.path}", needs_content=not may_be_empty
    )
    # Each kind has a module with two functions: `inputs` for the cache key, and `fetch`.
    module = import_module(f"builder.source.lock_files.{kind.name}")
    key = _compute_cache_key(
        source, kind.name, [*module.inputs(file, context), *_hash_local_archives(text, file.parent)]
    )
    cache_dir = context.cache / "locked" / key
    if cache_dir.is_dir():
        report(f"{source.path}: cached")
        return kind.name, cache_dir
    make_dirs(cache_dir.parent)
    with translate_os_errors(cache_dir):
        work_dir = Path(tempfile.mkdtemp(prefix=".fetch-", dir=cache_dir.parent))
    try:
        fetch = LockFetch(
            source=source,
            lock_file=file,
            output_dir=work_dir / "files",
            work_dir=work_dir / "work",
            context=context,
        )
        with translate_os_errors(work_dir):
            fetch.output_dir.mkdir()
            fetch.work_dir.mkdir()
        report(f"{source.path}: fetching")
        module.fetch(fetch)
        with translate_os_errors(cache_dir):
            if not cache_dir.is_dir():  # A concurrent build may have finished the same fetch first.
                fetch.output_dir.rename(cache_dir)
    finally:
        shutil.rmtree(work_dir, ignore_errors=True)
    return kind.name, cache_dir


def _hash_local_archives(lock_text: str, app_dir: Path) -> list[bytes]:
    """Hash the archives that a lock file names by path, which can change without the lock file."""
    paths = (app_dir / name for name in LOCAL_ARCHIVE.findall(lock_text))
    return [sha256_of(path).encode() for path in paths if is_visible_file(path)]


def _compute_cache_key(source: LockSource, kind_name: str, kind_inputs: list[bytes]) -> str:
    """Hash everything that determines the result of a fetch."""
    selection = (source.python, source.extras, source.groups, source.into is not None)
    options = repr((*selection, source.member) if source.member else selection)
    key_parts = [CACHE_FORMAT_VERSION.encode(), kind_name.encode(), options.encode(), *kind_inputs]
    length_prefixed = b"".join(len(part).to_bytes(8, "big") + part for part in key_parts)
    return hashlib.blake2b(length_prefixed, digest_size=32).hexdigest()
