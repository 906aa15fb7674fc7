"""Copy a directory of the application into the build's source directory.

In a Git work tree, only files that Git tracks or does not ignore are considered. Elsewhere, all
files are considered.

Files that must not be packaged by accident (see private_names.py and private_content.py) and
symlinks to them are excluded, unless Git tracks them or the plan includes them. Credentials that
Git tracks are available to build steps, but are kept out of the package (see redact_copies.py). A
symlink that points outside the application is an error.

File modes and timestamps are preserved so that compilers can detect changes.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from hashlib import blake2b, file_digest
from pathlib import Path
from typing import Final

from msgspec import Struct

from builder.plan.private_content import SCANNED_SIZE_MAX, SCANNED_SUFFIXES, has_credentials
from builder.plan.private_names import (
    VCS_DIRECTORIES,
    ExclusionReason,
    find_exclusion_reason,
    get_exclusion_reason,
)
from builder.plan.source import FolderSource
from builder.source import lfs
from builder.source.file_copy import copy_with_status
from builder.source.sent_checkout import list_tracked_files
from steadlib.errors import LimitError, NotFoundError, PlanError
from steadlib.files import make_dirs, translate_os_errors
from steadlib.git import find_empty_submodules, require_complete_checkout, run_git_command
from steadlib.limits import PLAN_FILES_MAX
from steadlib.listing import summarize_names

WHOLE_DIRECTORY: Final = FolderSource(path=".")
# This file is not copied. It says where the application is deployed, and adding a host should not
# require a new release.
PROJECT_FILE: Final = "stead.toml"
# Names that indicate build output or credentials only if one of the listed files is in the same
# directory.
EXCLUDED_BY_SIBLING: Final = {
    "target": (("Cargo.toml", "pom.xml"), ExclusionReason.GENERATED),
    "auth.json": (("composer.json",), ExclusionReason.CREDENTIALS),
}
# Marker files that identify a Python virtual environment, a cache directory and a directory of
# build results.
GENERATED_DIR_MARKERS: Final = ("pyvenv.cfg", "CACHEDIR.TAG", "last_build.env")
PRIVATE_REASONS: Final = (ExclusionReason.CREDENTIALS, ExclusionReason.DATABASE)
LISTED_NAMES_MAX: Final = 12  # The maximum number of names listed in one message.


class Selection(Struct, frozen=True, kw_only=True):
    """The files that were selected for copying from a directory.

    `excluded` maps each excluded path to the reason for its exclusion. An entry for a directory
    covers all of its contents. `tracked_databases` lists files that are named like databases and
    are copied only because Git tracks them.
    """

    files: tuple[Path, ...]
    excluded: Mapping[str, ExclusionReason]
    tracked_databases: tuple[str, ...]


def select_files(
    source: FolderSource,
    application: Path,
    *,
    without: Collection[Path] = (),
    complete: bool = False,
) -> Selection:
    """Select the files and symlinks of a directory source to copy, in sorted order.

    `without` lists paths to skip. Set `complete` if the directory has already been filtered, as it
    has on a remote build host: all of its files are then treated as tracked by Git.

    Raise PlanError if a symlink points outside the application.
    """
    root = resolve_source_dir(source, application)
    # This maps each candidate file to True if Git tracks it, and to False if it is untracked but
    # not ignored. It is None outside a Git work tree.
    git_status = dict.fromkeys(iter_all_files(root), True) if complete else list_git_files(root)
    file_filter = FileFilter(root)
    if git_status is None:
        entries = file_filter.walk()
    else:
        entries = (path for path in git_status if path.is_symlink() or path.is_file())
    included = frozenset(iter_included_files(source, root))
    paths_to_skip = [
        path
        for path in (*without, application / PROJECT_FILE)
        if path != root and path.is_relative_to(root)
    ]
    if git_status is not None and not complete:
        require_complete_checkout(root, exempt=paths_to_skip)
    selected = set(included)
    tracked_databases: list[str] = []
    for path in entries:
        if path in included or _is_under_any(path, paths_to_skip):
            continue
        is_tracked = git_status is not None and git_status[path]
        if is_tracked:
            selected.add(path)
            if (
                not complete
                and find_exclusion_reason(path.relative_to(root).parts) is ExclusionReason.DATABASE
            ):
                tracked_databases.append(str(path.relative_to(root)))
        elif file_filter(path) is None:  # There is no reason to exclude the untracked file.
            selected.add(path)
        if len(selected) > PLAN_FILES_MAX:
            raise LimitError(
                str(root),
                f"has more than {PLAN_FILES_MAX} files",
                next="check that this is the application directory",
            )
    # Symlinks come last, because whether one is kept depends on whether its target was selected.
    for path in [path for path in selected - included if path.is_symlink()]:
        if reason := find_link_exclusion(path, selected, root, application):
            selected.remove(path)
            file_filter.excluded[str(path.relative_to(root))] = reason
    for path in () if source.keeps_links else selected:
        check_link_target(path, root, application)
    # Paths that were to be skipped anyway are not reported as excluded.
    reasons_by_name = {
        name: exclusion
        for name, exclusion in file_filter.excluded.items()
        if not _is_under_any(root / name, paths_to_skip)
    }
    return Selection(
        files=tuple(sorted(selected)),
        excluded=reasons_by_name,
        tracked_databases=tuple(sorted(tracked_databases)),
    )


def _is_under_any(path: Path, directories: Iterable[Path]) -> bool:
    return any(path.is_relative_to(directory) for directory in directories)


class FileFilter:
    """A filter that decides which untracked files to exclude. It checks each directory once."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.excluded: dict[str, ExclusionReason] = {}
        self._directories: dict[Path, ExclusionReason | None] = {root: None}

    def __call__(self, path: Path) -> ExclusionReason | None:
        """Return the reason to exclude a path or any of its parent directories, or None."""
        parent = path.parent
        if parent not in self._directories:
            self._directories[parent] = self(parent)
        if exclusion := self._directories[parent]:
            return exclusion
        if exclusion := self._find_own_reason(path):
            self.excluded[str(path.relative_to(self.root))] = exclusion
        return exclusion

    def _find_own_reason(self, path: Path) -> ExclusionReason | None:
        """Return the reason to exclude a path based on its name, siblings or contents."""
        if exclusion := get_exclusion_reason(path.relative_to(self.root).parts):
            return exclusion
        siblings, exclusion = EXCLUDED_BY_SIBLING.get(path.name, ((), None))
        if any((path.parent / marker).exists() for marker in siblings):
            return exclusion
        if path.is_dir():
            is_generated = any((path / marker).is_file() for marker in GENERATED_DIR_MARKERS)
            return ExclusionReason.GENERATED if is_generated else None
        return ExclusionReason.CREDENTIALS if looks_like_credentials(path) else None

    def walk(self) -> Iterator[Path]:
        """Yield all files and symlinks, without descending into excluded directories."""
        for base, directories, names in os.walk(self.root):
            directory = Path(base)
            # Symlinks to directories are not followed.
            links = [name for name in directories if (directory / name).is_symlink()]
            directories[:] = [
                name for name in directories if name not in links and self(directory / name) is None
            ]
            yield from (directory / name for name in [*names, *links])


def looks_like_credentials(path: Path) -> bool:
    """Return whether the content of a file looks like credentials."""
    if path.suffix.lower() not in SCANNED_SUFFIXES or path.is_symlink():
        return False
    with suppress(OSError):  # The error is reported later, when the file is copied.
        return (
            path.is_file()
            and path.stat().st_size <= SCANNED_SIZE_MAX
            and has_credentials(path.read_bytes())
        )
    return False


def find_link_exclusion(
    link: Path, selected: Collection[Path], root: Path, application: Path
) -> ExclusionReason | None:
    """Return the reason to exclude a symlink, or None to keep it.

    A symlink is excluded if it points to a credentials file or a database that was not selected.
    """
    target = follow_link(link)
    for directory in (root, application):
        if target.is_relative_to(directory.resolve()):
            relative_target = target.relative_to(directory.resolve())
            if directory / relative_target in selected:
                return None
            exclusion = find_exclusion_reason(relative_target.parts)
            return exclusion if exclusion in PRIVATE_REASONS else None
    return None


def copy_folder_source(
    source: FolderSource,
    application: Path,
    destination: Path,
    *,
    without: Collection[Path] = (),
    complete: bool = False,
) -> Selection:
    """Copy the selected files of a directory source, and return the selection."""
    root = resolve_source_dir(source, application)
    selection = select_files(source, application, without=without, complete=complete)
    for path in selection.files:
        target = destination / path.relative_to(root)
        make_dirs(target.parent)
        with translate_os_errors(target):
            if is_copied_as_link(path, root, source):
                shutil.copy2(path, target, follow_symlinks=False)
            else:
                copy_with_status(path, target)
    return selection


def compute_digest(
    sources: Iterable[FolderSource],
    application: Path,
    *,
    without: Collection[Path] = (),
    is_prefiltered: bool = False,
) -> str:
    """Hash the names, modes and contents of the files that `copy_folder_source` would copy."""
    hasher = blake2b(digest_size=32)
    for source in sources:
        root = resolve_source_dir(source, application)
        for path in select_files(
            source, application, without=without, complete=is_prefiltered
        ).files:
            with translate_os_errors(path):
                # The kind is "l" for a symlink, "x" for an executable and "-" for any other file.
                if is_copied_as_link(path, root, source):
                    kind, content = b"l", os.fsencode(path.readlink())
                else:
                    kind = b"x" if path.stat().st_mode & 0o100 else b"-"
                    with path.open("rb") as stream:
                        content = file_digest(stream, blake2b).digest()
            for part in (
                os.fsencode(source.into),
                os.fsencode(path.relative_to(root)),
                kind,
                content,
            ):
                hasher.update(len(part).to_bytes(8, "big") + part)
    return hasher.hexdigest()


def describe_selection(
    source: FolderSource, selection: Selection, *, table: str = ""
) -> tuple[str, str]:
    """Return a note about excluded files and a warning about databases tracked by Git."""
    table = table or f'folder = "{source.path}"'
    plan_location = f"under {table} in plan.toml"
    # Version control data and caches are always excluded, so they are not worth a note.
    reported = {
        name: exclusion
        for name, exclusion in selection.excluded.items()
        if exclusion is not ExclusionReason.HISTORY and not is_cache(name, exclusion)
    }
    note = warning = ""
    if reported:
        by_reason = {
            exclusion: [name for name, path_reason in reported.items() if path_reason is exclusion]
            for exclusion in ExclusionReason
            if exclusion in reported.values()
        }
        example = next(iter(by_reason.values()))[0]
        listing = "; ".join(
            f"{abbreviate_names(names)} ({exclusion})" for exclusion, names in by_reason.items()
        )
        note = (
            f'excluded: {listing}; to package an excluded path, add include = ["{example}"] '
            f"{plan_location}"
        )
    if selection.tracked_databases:
        names = ", ".join(f'"{name}"' for name in selection.tracked_databases[:LISTED_NAMES_MAX])
        warning = (
            "packaging files that look like local databases because Git tracks them: "
            f"{abbreviate_names(selection.tracked_databases)}"
        )
        warning += f"; if this is intended, add include = [{names}] {plan_location}"
    return note, warning


def describe_missing_content(root: Path, selection: Selection) -> Iterator[str]:
    """Yield warnings about content that the package lacks because Git has not fetched it."""
    if submodules := find_empty_submodules(root):
        yield (
            f"these submodules are empty: {abbreviate_names(submodules)}; "
            "to package their files, build from `git clone --recurse-submodules`"
        )
    if pointers := [
        str(path.relative_to(root)) for path in selection.files if lfs.is_pointer_file(path)
    ]:
        yield (
            "these files are Git LFS pointers without their content: "
            f"{abbreviate_names(pointers)}; to fetch the content: git lfs install && git lfs pull"
        )


def is_cache(name: str, reason: ExclusionReason) -> bool:
    """Return whether an excluded path is a tool's hidden directory or a bytecode cache.

    Such paths are not worth reporting to the user.
    """
    return reason is ExclusionReason.GENERATED and name.rpartition("/")[2].startswith((".", "__"))


def abbreviate_names(names: Collection[str]) -> str:
    return summarize_names(list(names), limit=LISTED_NAMES_MAX)


def resolve_source_dir(source: FolderSource, application: Path) -> Path:
    """Return the path of a directory source. Raise NotFoundError if it does not exist."""
    root = application / source.path
    if not root.is_dir():
        raise NotFoundError(
            f"source directory {source.path}", f"is not a directory in {application}"
        )
    return root


def iter_included_files(source: FolderSource, root: Path) -> Iterator[Path]:
    """Yield the files that the plan explicitly includes, regardless of their names."""
    for name in source.include:
        path = root / name
        if not os.path.lexists(path):
            raise NotFoundError(
                f"included path {name}",
                f"does not exist in {root}",
                next="fix the include setting in plan.toml",
            )
        if is_real_directory(path):
            yield from iter_all_files(path)
        else:
            yield path


def follow_link(link: Path) -> Path:
    """Return a symlink's final target. Unlike `Path.resolve`, this accepts a loop."""
    return Path(os.path.realpath(link))


def check_link_target(path: Path, root: Path, application: Path) -> None:
    """Raise PlanError for a symlink that can be neither preserved nor replaced by a copy."""
    if not path.is_symlink() or is_internal_link(path, root):
        return
    if not follow_link(path).is_relative_to(application.resolve()):
        raise PlanError(
            str(path),
            "is a symlink that points outside the application directory",
            next="replace the symlink with a copy of its target, or remove it",
            reason="outside_directory",
        )
    if not path.is_file():
        raise PlanError(
            str(path),
            f"is a symlink that does not point to a file in {root}",
            next="replace the symlink with a copy of its target, or remove it",
        )


def is_copied_as_link(path: Path, root: Path, source: FolderSource) -> bool:
    return path.is_symlink() if source.keeps_links else is_internal_link(path, root)


def is_internal_link(path: Path, root: Path) -> bool:
    """Return whether a path is a relative symlink that points within the source directory.

    Such symlinks are preserved. Any other symlink is replaced by a copy of its target.
    """
    return (
        path.is_symlink()
        and not path.readlink().is_absolute()
        and follow_link(path).is_relative_to(root.resolve())
    )


def list_git_files(root: Path) -> dict[Path, bool] | None:
    """Map each file that Git does not ignore in a directory to whether it is tracked.

    Return None if the directory is outside a work tree, if Git is not installed, or if Git ignores
    the entire directory. On a remote builder, the description of the checkout replaces Git.
    """
    if tracked := list_tracked_files(root):
        return dict.fromkeys(FileFilter(root).walk(), False) | dict.fromkeys(tracked, True)
    result = run_git_command(
        root, "ls-files", "-z", "-t", "--cached", "--others", "--exclude-standard"
    )
    if not result.ok or not result.output:
        return None
    files: dict[Path, bool] = {}
    for entry in result.output.split(b"\0"):
        if not entry:
            continue
        # An entry is a status character, a space and the path. The status "?" means untracked.
        path = root / os.fsdecode(entry[2:])
        is_tracked = not entry.startswith(b"?")
        # Inside an unfetched submodule, Git lists only the submodule's own directory.
        if path == root:
            files |= dict.fromkeys(iter_all_files(root), True)
        elif is_real_directory(path):  # The entry is a submodule or a nested work tree.
            files |= list_git_files(path) or dict.fromkeys(iter_all_files(path), is_tracked)
        else:
            files[path] = is_tracked
    return files


def is_real_directory(path: Path) -> bool:
    """Return whether a path is a directory and not a symlink."""
    return path.is_dir() and not path.is_symlink()


def iter_all_files(root: Path) -> Iterator[Path]:
    """Yield all files and symlinks under a directory, skipping version control data."""
    for base, directories, names in os.walk(root):
        directories[:] = [name for name in directories if name not in VCS_DIRECTORIES]
        # Symlinks to directories are not followed.
        links = [name for name in directories if Path(base, name).is_symlink()]
        yield from (Path(base, name) for name in [*names, *links])
