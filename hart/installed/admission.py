"""Check whether a package may be installed or removed, and build the related errors."""

from __future__ import annotations

import os

from hart.artifact import authorise_key
from hart.ident import Ident
from hart.installed.added_files import summarize_files
from hart.installed.garbage import Kept
from hart.keys.format import KeyName
from hart.metafiles import Metadata
from hart.root import DEFAULT_ROOT, Root
from hart.version import ident_key
from steadlib.errors import ConflictError, NotFoundError, TrustError, UsageError
from steadlib.spelling import find_nearest_pair


def check_signer(key: KeyName, ident: Ident, expect: Ident | None) -> None:
    """Raise TrustError unless the package is signed by its origin and matches `expect`."""
    authorise_key(key, ident)
    if expect is not None and not ident.satisfies(expect):
        raise TrustError(
            f"package {expect}",
            f"the file contains a different package: {ident}",
            next="do not install packages from this source",
            reason="other_package",
        )


def check_host(metadata: Metadata, target: str, root: Root) -> None:
    """Raise UsageError unless the package is built for `target` and works under `root`."""
    ident = metadata.ident
    path = os.path.normpath(root.path)
    if metadata.target != target:
        raise UsageError(
            f"package {ident}",
            f"is for {metadata.target}, but this host is {target}",
            next=(
                f"stead pkg install {ident.family}, or build it: stead pkg build --target {target}"
            ),
            reason="other_target",
        )
    build_root = os.path.normpath(metadata.build_root or DEFAULT_ROOT)
    if build_root != path and not metadata.relocatable:
        raise UsageError(
            f"package {ident}",
            f"is not relocatable: it works only under the root {build_root}, but the current root "
            f"is {path}",
            next=f"install it with --root {build_root}, or build it again with --root {path}",
            reason="other_root",
        )


def not_installed(
    wanted: Ident, root: Root, installed: list[Ident], following: str
) -> NotFoundError:
    """Return the error for a package that is not installed.

    `following` is the command to suggest as the next step. Where possible, the error also suggests
    another release, a similar name or another root.
    """
    subject = f"package {wanted}"
    cause = f"is not installed under {root.path}"
    if not installed:
        return NotFoundError(
            subject,
            f"{cause}, which contains no packages",
            next=f"{following}; or select another root with STEAD_ROOT or --root DIR",
            package=str(wanted),
        )
    other_releases = sorted(
        (ident for ident in installed if ident.satisfies(wanted.family)), key=ident_key
    )
    if other_releases:
        return NotFoundError(
            subject,
            f"{cause}; the installed release is {other_releases[-1]}",
            next=following,
            package=str(wanted),
        )
    installed_names = {str(ident.family) for ident in installed}
    if suggestion := find_nearest_pair(str(wanted.family), installed_names, "/"):
        return NotFoundError(
            subject,
            f"{cause}; did you mean {suggestion}?",
            next="stead pkg list",
            package=str(wanted),
        )
    return NotFoundError(subject, cause, next=following, package=str(wanted))


def refused(kept: Kept) -> ConflictError:
    """Return the error for a package that must be kept and therefore cannot be uninstalled."""
    reason, added_files = kept.why, kept.files
    if added_files:
        return ConflictError(
            f"package {kept.ident}",
            f"{reason}: {summarize_files(added_files)}",
            next=(
                "back up the files you need, then delete them with the package: "
                f"stead pkg uninstall {kept.ident} --delete-added"
            ),
            files=list(added_files),
        )
    if not kept.needed_by:  # The package is kept for its own sake, usually as a loaded service.
        return ConflictError(
            f"package {kept.ident}",
            reason,
            next=f"stead svc unload {kept.ident.family}; "
            "if the supervisor is stopped, start it first: stead sup run",
        )
    return ConflictError(
        f"package {kept.ident}",
        f"is needed by {', '.join(map(str, kept.needed_by))}",
        next=f"run stead pkg uninstall {kept.needed_by[0]} first",
        needed_by=[str(ident) for ident in kept.needed_by],
    )
