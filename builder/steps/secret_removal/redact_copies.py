"""Strip secrets from application files that build steps have copied into a package.

Each copy is reduced to its public content (see public_part.py). A file counts as a copy only if it
has the same name and content as an application file, so files that the steps generate are never
modified. Files that the plan includes explicitly or that a step mentions by name are also packaged
unchanged.

Dependencies installed by package managers are left alone. The exception is npm's
.package-lock.json, which repeats the URLs from the lock file.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from msgspec import Struct

from builder.plan.private_content import SCANNED_SIZE_MAX
from builder.plan.private_names import ExclusionReason
from builder.plan.source import FolderSource
from builder.source.folder import (
    FileFilter,
    abbreviate_names,
    iter_included_files,
    list_git_files,
    resolve_source_dir,
)
from builder.source.sent_checkout import read_withheld_secrets
from builder.steps.secret_removal.private_files import is_mentioned_in_plan
from builder.steps.secret_removal.public_part import (
    extract_public_content,
    has_sensitive_name,
    is_env_file,
    may_be_settings,
)
from steadlib.files import translate_os_errors
from steadlib.limits import PLAN_FILES_MAX

DEPENDENCY_DIRS: Final = frozenset(
    {"node_modules", "site-packages", "dist-packages", ".venv", "venv", ".pnpm-store"}
)
NPM_HIDDEN_LOCK: Final = ".package-lock.json"


class RedactionResult(Struct, frozen=True):
    """The application files that were removed from the package or had secrets stripped."""

    removed: tuple[str, ...]
    changed: tuple[str, ...]

    def format_warning(self, folders: Sequence[FolderSource]) -> str:
        """Return a warning about omitted content that the service may need, or ""."""
        env_files = [name for name in self.changed if is_env_file(name.rpartition("/")[2])]
        omissions = []
        if self.removed:
            omissions.append(f"{abbreviate_names(self.removed)} (credentials)")
        if env_files:
            omissions.append(f"the secrets in {abbreviate_names(env_files)}")
        if not omissions:
            return ""
        advice = advise_packaging((*self.removed, *env_files)[0], folders)
        return (
            f"excluded from the package: {' and '.join(omissions)}; "
            f"to package a file unchanged, {advice}"
        )


def advise_packaging(name: str, folders: Sequence[FolderSource]) -> str:
    if folders:
        return f'add include = ["{name}"] under folder = "{folders[0].path}" in plan.toml'
    return "name the file explicitly in the step that installs it"


def redact_copies(
    tree: Path,
    application: Path,
    folders: Sequence[FolderSource],
    steps_text: str,
    *,
    excluded_dirs: Collection[Path] = (),
    kept_files: Collection[Path] = (),
    stripped: Iterable[str] = (),
) -> RedactionResult:
    """Remove or rewrite the copied files in a package tree that contain secrets.

    `steps_text` is the source text of the build steps. `excluded_dirs` lists the application's
    directories that builds write to. `kept_files` lists files in the tree that must stay unchanged.
    `stripped` lists the files whose secrets the sandbox has already withheld from the steps.
    """
    included = {
        path
        for source in folders
        for path in iter_included_files(source, resolve_source_dir(source, application))
    }
    tracked = list_git_files(application) or {}
    files = tracked or FileFilter(application).walk()
    originals = index_candidate_files(
        application,
        (path for path in files if not any(path.is_relative_to(other) for other in excluded_dirs)),
    )
    removed: set[str] = set()
    changed = set(stripped)
    withheld = read_withheld_secrets(application)
    for copy in find_possible_copies(tree, originals):
        with translate_os_errors(copy):
            data = copy.read_bytes()
            # npm's hidden lock file has no original in the application, so it stands for itself.
            original: Path | None = copy
            if copy.name != NPM_HIDDEN_LOCK:
                identical = (file for file in originals[copy.name] if file.read_bytes() == data)
                original = next(identical, None)
        if original is not None and original in withheld:  # It has arrived without its secrets.
            changed.add(str(original.relative_to(application)))
        if original is None or original in included or copy in kept_files:
            continue
        path = original.relative_to(tree if original is copy else application)
        public_content = extract_public_content(path.parts, data)
        if public_content == data or is_mentioned_in_plan(
            steps_text, path, ExclusionReason.CREDENTIALS
        ):
            continue
        with translate_os_errors(copy):
            mode = copy.stat().st_mode & 0o777
            copy.unlink()  # Unlink the file first because it may be a link to a source file.
            if public_content is not None:
                copy.write_bytes(public_content)
                copy.chmod(mode)
        if public_content is None:
            removed.add(str(path))
        else:
            changed.add(str(path))
    return RedactionResult(tuple(sorted(removed)), tuple(sorted(changed)))


def index_candidate_files(application: Path, files: Iterable[Path]) -> Mapping[str, Sequence[Path]]:
    """Return the files that may contain secrets, grouped by file name."""
    candidates: dict[str, list[Path]] = defaultdict(list)
    for path in files:
        if path.is_file() and (
            has_sensitive_name(path.relative_to(application).parts)
            or (may_be_settings(path.name) and path.stat().st_size <= SCANNED_SIZE_MAX)
        ):
            candidates[path.name].append(path)
    return candidates


def find_possible_copies(tree: Path, originals: Collection[str]) -> Iterator[Path]:
    """Yield the package's possible copies of application files and npm's hidden lock files."""
    # `zip` stops the walk after PLAN_FILES_MAX directories.
    for _, (base, directories, names) in zip(range(PLAN_FILES_MAX), os.walk(tree), strict=False):
        directory = Path(base)
        if (
            "node_modules" in directories
            and (directory / "node_modules" / NPM_HIDDEN_LOCK).is_file()
        ):
            yield directory / "node_modules" / NPM_HIDDEN_LOCK
        directories[:] = [name for name in directories if name not in DEPENDENCY_DIRS]
        yield from (
            directory / name
            for name in names
            if name in originals and not (directory / name).is_symlink()
        )
