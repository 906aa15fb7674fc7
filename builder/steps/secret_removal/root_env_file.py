"""Handle the `.env` file at the top of a project, which the sandbox masks.

If Git tracks the file, the steps see it without its secrets, so a `plan.sh` that copies the project
packages the same values as a `folder` source. Otherwise, the steps see an empty file.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from builder.build_state import Session
from builder.execution.faults import Fault
from builder.execution.sandbox.build_sandbox import locate_env_file
from builder.execution.sandbox.view import is_mask
from builder.plan.marker import MARKER
from builder.source.sent_checkout import list_tracked_files
from builder.steps.secret_removal.public_part import strip_env_secrets
from builder.steps.secret_removal.redact_copies import find_possible_copies
from hart.config import dotenv
from steadlib.files import translate_os_errors
from steadlib.git import run_git_command

ENV_FILE: Final = ".env"
# Matches a command that has the file among its sources, such as `cp .env "$pkg_prefix"`.
COPIES_ENV_FILE: Final = re.compile(
    r"""(?m)^[^#\n]*\b(?:cp|install)(?=[ \t])[^;&|#\n]*[ \t/"']\.env["']?[ \t]+[^\s;&|#<>\d]"""
)


def read_public_content(path: Path) -> bytes:
    """Return the content that the steps see in place of the file."""
    if not _is_tracked(path):
        return b""
    with translate_os_errors(path):
        text = path.read_bytes().decode("utf-8", "surrogateescape")
    return strip_env_secrets(text).encode("utf-8", "surrogateescape")


def list_stripped_files(session: Session, tree: Path) -> list[str]:
    """Return the tracked files that the package has without their secrets.

    The paths are relative to the application.
    """
    if MARKER.match(session.plan_text):  # A generated plan's own copy is cleaned before its trial.
        return []
    with translate_os_errors(tree):
        return [
            os.path.relpath(path, session.plan_location.application)
            for path in _iter_packaged_masks(session, tree)
            if _is_tracked(path)
        ]


def check_untracked_copy(session: Session, tree: Path) -> None:
    """Report a fault if a step asks for an untracked file by name, and has packaged its mask."""
    if not COPIES_ENV_FILE.search(session.steps_text):
        return
    with translate_os_errors(tree):
        emptied_files = [
            path
            for path in _iter_packaged_masks(session, tree)
            if not _is_tracked(path) and dotenv.read(path.read_text("utf-8", "replace")).values
        ]
    for path in emptied_files:
        session.reporter.fault(
            Fault.MISSING_FILES,
            f"the package has an empty copy of {path}, because the sandbox hides that file unless "
            "Git tracks it; commit it without its secrets, or move its values to the configuration",
        )


def _iter_packaged_masks(session: Session, tree: Path) -> Iterator[Path]:
    """Yield each masked file whose mask is in the package, and differs from the file."""
    application = session.plan_location.application
    env_files = set(map(locate_env_file, (application, *application.parents)))
    for mount in filter(is_mask, session.sandbox.mounts if session.sandbox else ()):
        path = Path(mount.target)
        if path not in env_files or not path.is_file():
            continue
        mask = Path(mount.source).read_bytes()
        names = {ENV_FILE, path.name}
        copies = (copy for copy in find_possible_copies(tree, names) if copy.name in names)
        if any(copy.read_bytes() == mask for copy in copies) and mask != path.read_bytes():
            yield path


def _is_tracked(path: Path) -> bool:
    """Return whether Git tracks a file's content. A symlink may point to an untracked file."""
    target = Path(os.path.realpath(path))
    if not target.is_file():
        return False
    if path in list_tracked_files(path.parent):
        return True
    return run_git_command(path.parent, "ls-files", "--error-unmatch", "--", str(target)).ok
