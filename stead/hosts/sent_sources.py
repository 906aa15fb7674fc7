"""Decide what a remote builder gets of an application's `.env` files, and describe its checkout.

A file that Git tracks is sent without its secrets, as it would be packaged. The builder learns only
their names. A file that the plan packages on purpose is sent unchanged, unless `EXCLUDED_PATH`
matches it.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from builder.plan.private_names import ExclusionReason
from builder.source.folder import list_git_files
from builder.source.sent_checkout import SentCheckout
from builder.steps.secret_removal.private_files import is_mentioned_in_plan
from builder.steps.secret_removal.public_part import (
    find_env_secrets,
    is_env_file,
    strip_env_secrets,
)
from stead.hosts.plan_files import EXCLUDED_PATH, PLAN_PATHS, omit_build_secrets
from steadlib.files import read_text, translate_os_errors
from steadlib.limits import PLAN_MAX


class SentSources(NamedTuple):
    """The description of a checkout, and the content to send for each of its `.env` files."""

    checkout: SentCheckout
    contents: dict[str, bytes]


def prepare_sources(directory: Path, names: Collection[str], *, is_plan_only: bool) -> SentSources:
    """Describe the sources. With `is_plan_only`, nothing is added to the files in `names`."""
    git_files = list_git_files(directory) or {}
    tracked = [
        str(path.relative_to(directory))
        for path, is_tracked in git_files.items()
        if is_tracked and os.path.lexists(path) and not _is_in_excluded_dir(path, directory)
    ]
    sources = omit_build_secrets(directory, tracked)
    if is_plan_only:
        sources = sorted(set(sources).intersection(names))
    contents, withheld = {}, {}
    for name in sources:
        if not _is_stripped(directory, name, tracked):
            continue
        with translate_os_errors(directory / name):
            text = (directory / name).read_bytes().decode("utf-8", "surrogateescape")
        public_text = strip_env_secrets(text)
        contents[name] = public_text.encode("utf-8", "surrogateescape")
        if public_text != text:
            withheld[name] = tuple(find_env_secrets(text))
    sent = (name for name in sources if name in contents or not EXCLUDED_PATH.search(name))
    return SentSources(
        SentCheckout(tracked=tuple(filter(_is_utf8, sent)), withheld=withheld), contents
    )


def _is_in_excluded_dir(path: Path, directory: Path) -> bool:
    return EXCLUDED_PATH.search(str(path.parent.relative_to(directory))) is not None


def _is_utf8(name: str) -> bool:
    """Return whether JSON can hold a file's name."""
    return name.encode("utf-8", "replace").decode() == name


def _is_stripped(directory: Path, name: str, tracked: Collection[str]) -> bool:
    path = directory / name
    if not (is_env_file(path.name) and path.is_file() and _is_utf8(name)):
        return False
    if not EXCLUDED_PATH.search(name):
        return not path.is_symlink() and not _is_packaged_on_purpose(directory, name)
    if path.is_symlink() and path.readlink().is_absolute():
        return False
    # A symlink may point to a private file.
    return os.path.relpath(path.resolve(), directory.resolve()) in tracked


def _is_packaged_on_purpose(directory: Path, name: str) -> bool:
    """Return whether a file is one of the plan's templates, or is named in the plan."""
    plan = next((PurePosixPath(path) for path in PLAN_PATHS if (directory / path).exists()), None)
    if plan is None:
        return False
    template_dirs = (plan.with_name("config"), plan.with_name("config_install"))
    if any(map(PurePosixPath(name).is_relative_to, template_dirs)):
        return True
    text = read_text(directory / plan, limit=PLAN_MAX)
    return is_mentioned_in_plan(text, Path(name), ExclusionReason.CREDENTIALS)
