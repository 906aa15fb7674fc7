"""Record a fleet file's Git commit, and notice a clone that would undo a newer revision.

- A file outside Git, or on standard input, has no commit and is not checked.
- A clone is compared with the newest revision that has a commit, so a revision without one does not
  switch the check off. A project deploys any branch, so its failed revisions do not count.
- A clone is *outdated* if applying its file would undo that revision, usually because it lacks the
  commit. Projects have the same rules, whose details are in stead/clones.py.
- A clone is also current if its branch has had the very text that the revision applied, at the time
  of the revision's commit or later. After a squash or a rebase, pulling would never fetch the
  recorded commit. The text says nothing about the sources of plans, so this holds only if no
  release changes.
- A clone is also outdated if a release changes, and a submodule in its sources lacks the commit
  that the clone records for it.
- An outdated clone adds a line to the plan, which needs confirmation like a removal.

A *revision* is one applied version of the file, and records the `checkout` that it came from.
`keeps_releases` says that this apply changes no service's release.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from hashlib import sha256
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from stead import clones
from stead.plan.lines import PlanLine
from steadlib.errors import ConflictError
from steadlib.files import translate_os_errors
from steadlib.git import FETCH_COMMAND, find_outdated_submodules
from steadlib.limits import FACT_NAME_MAX
from supervisor.fleet.core.status_types import Checkout, FleetRevision


class UndoPolicy(Enum):
    """What happens if an apply would undo commits that the clone lacks."""

    CONFIRM = auto()  # The plan has a line for it.
    REFUSE = auto()  # `stead up`, whose --yes does not cover it.
    ALLOW = auto()  # `stead up --force`.


class Clone(Struct, frozen=True):
    """A fleet file in a Git repository, and the state of its checkout."""

    path: Path
    checkout: Checkout
    outdated_submodules: tuple[str, ...] = ()  # Their paths in the repository.
    undo_policy: UndoPolicy = UndoPolicy.CONFIRM

    def with_sources(self, paths: Sequence[Path]) -> Clone:
        """Return the clone with the uncommitted changes and outdated submodules of the sources."""
        if not paths:
            return self
        pathspecs = [f":(literal){path}" for path in paths]
        arguments = ("--no-optional-locks", "status", "--porcelain", "--", *pathspecs)
        status = clones.run_git(self.path.parent, *arguments)
        # Git fails for sources outside the repository, which no commit has either.
        submodules = self._list_outdated_submodules(paths)
        is_dirty = self.checkout.dirty or not status.ok or bool(status.output or submodules)
        return replace(
            self, checkout=replace(self.checkout, dirty=is_dirty), outdated_submodules=submodules
        )

    def _list_outdated_submodules(self, paths: Sequence[Path]) -> tuple[str, ...]:
        way_up = clones.run_git(self.path.parent, "rev-parse", "--show-cdup").text.strip()
        top = (self.path.parent / way_up).resolve()
        return tuple(
            str(submodule.relative_to(top))
            for submodule in find_outdated_submodules(top)
            if any(
                submodule.is_relative_to(path) or path.is_relative_to(submodule) for path in paths
            )
        )

    def describe_reverted_changes(
        self, history: Sequence[FleetRevision], *, keeps_releases: bool = True
    ) -> list[PlanLine]:
        """Return the lines that confirm what applying this clone would undo."""
        if self.undo_policy is UndoPolicy.ALLOW:
            return []
        missing = self.find_missing_revision(history, keeps_releases=keeps_releases)
        submodules = () if keeps_releases else self.outdated_submodules
        if self.undo_policy is UndoPolicy.REFUSE:
            _refuse_undoing(missing, submodules)
        return [*_plan_missing_revision(missing), *map(_plan_outdated_submodule, submodules)]

    def find_missing_revision(
        self, history: Sequence[FleetRevision], *, keeps_releases: bool = True
    ) -> FleetRevision | None:
        """Return the newest revision with a commit if this clone lacks it, and otherwise None."""
        is_project = self.undo_policy is not UndoPolicy.CONFIRM
        revision = find_deployed_revision(history, skips_failures=is_project)
        if revision is None or revision.checkout is None:
            return None
        is_included = self._includes(revision.checkout, keeps_releases=keeps_releases)
        return None if is_included else revision

    def _includes(self, source: Checkout, *, keeps_releases: bool) -> bool:
        directory = self.path.parent
        if keeps_releases and source.file_hash == self.checkout.file_hash:
            return True
        if not clones.would_undo(directory, self.checkout, source):
            return True
        if not keeps_releases:
            return False
        versions = clones.read_versions(directory, self.path.name, since=source.committed_at)
        return source.file_hash in map(hash_text, versions)


def find_deployed_revision(
    history: Sequence[FleetRevision], *, skips_failures: bool
) -> FleetRevision | None:
    """Return the newest revision that has a commit."""
    revisions = [item for item in history if item.checkout is not None]
    if skips_failures:
        revisions = [item for item in revisions if not item.has_failed]
    return max(revisions, key=lambda item: item.revision, default=None)


def find_clone(file: str, undo_policy: UndoPolicy = UndoPolicy.CONFIRM) -> Clone | None:
    """Return the clone that holds a file, or None if there is none. `-` is standard input."""
    if file == "-":
        return None
    path = Path(file).resolve()
    if not path.is_file():  # A pipe cannot be read a second time.
        return None
    commit, committed_at = clones.read_head(path.parent)
    if not commit:
        return None
    with translate_os_errors(path):
        file_hash = hash_text(path.read_text(encoding="utf-8", errors="replace"))
    committed = clones.run_git(path.parent, "show", f"{commit}:./{path.name}")
    checkout = Checkout(
        by=clones.get_deployer_name(path.parent)[:FACT_NAME_MAX],
        commit=commit,
        committed_at=committed_at,
        dirty=not committed.ok or hash_text(committed.text) != file_hash,
        file_hash=file_hash,
    )
    return Clone(path, checkout, undo_policy=undo_policy)


def hash_text(text: str) -> str:
    """Hash a file's text without its line endings, which Git may convert."""
    return sha256("\n".join(text.splitlines()).encode(errors="replace")).hexdigest()


def _refuse_undoing(missing: FleetRevision | None, submodules: Sequence[str]) -> None:
    if missing is not None and missing.checkout is not None:
        raise ConflictError(
            "the project",
            f"is running commit {missing.checkout}, deployed by {missing.checkout.by}, which your "
            "checkout does not include",
            next="run git pull; or pass --force to deploy your checkout as it is",
        )
    for path in submodules:
        raise ConflictError(
            f"submodule {path}",
            "does not include the commit that the repository records",
            next=f"run {FETCH_COMMAND}; or pass --force to deploy it as it is",
        )


def _plan_missing_revision(missing: FleetRevision | None) -> list[PlanLine]:
    """Return the line that confirms undoing a revision which the clone lacks, if there is one."""
    if missing is None or missing.checkout is None:
        return []
    reason = (
        f"{missing.checkout.by} applied it from commit {missing.checkout}, "
        "which your checkout does not include"
    )
    advice = "run git pull, and apply the file again"
    return [
        PlanLine("undo", f"revision {missing.revision}", reason, is_removal=True, advice=advice)
    ]


def _plan_outdated_submodule(path: str) -> PlanLine:
    reason = "your checkout of it does not include the commit that the repository records"
    advice = f"run {FETCH_COMMAND}, and apply the file again"
    return PlanLine(
        "undo", f"the update of the submodule {path}", reason, is_removal=True, advice=advice
    )
