"""The per-host state of a restore's cutover, and the rules that determine its outcome.

A cutover stops the application, swaps in the restored data and settings, and starts the application
again. The host with the restored data is the coordinator. It chooses one of two outcomes and
publishes the decision in the ring:

- Committed: the restore's release became ready with the restored data and may have accepted
  writes. Nothing is undone after this point, and nothing irreversible happens before it.
- Rolled back: every host returns to its previous data, settings and services.

The hosts can reach an outcome without the client, so an interrupted `stead restore` does not leave
the site down.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct

from supervisor.fleet.core.project_record import Restore

COORDINATOR_LOST_S: Final = 60.0
# The coordinator needs no longer than the application's startup timeout to decide.
DECISION_MAX_S: Final = 900.0


class Outcome(StrEnum):
    COMMITTED = "committed"
    ROLLED_BACK = "rolled back"


class Checkpoint(Struct, frozen=True, kw_only=True):
    """A group's configuration as TOML, with its encrypted secrets and its files in Base64."""

    config: str
    secrets: dict[str, str]
    files: dict[str, str]


class FormerService(Struct, frozen=True, kw_only=True):
    """The state of a service before the cutover, which a rollback restores."""

    name: str
    spec: str  # The text of the file that tells the supervisor how to run the service.
    release: str
    desired: str  # "up" or "down".
    state: str = ""


class Announcement(Struct, frozen=True):
    """An outcome published in the ring, with the versions of the settings that accompany it."""

    outcome: Outcome
    versions: dict[str, int]


class Journal(Struct, frozen=True, kw_only=True):
    """The state that a host saves to disk before a cutover changes anything.

    `coordinator` is a ring member ID. `load` holds the arguments with which this host starts the
    application after a commit, and is empty if the host is leaving the project. `services`,
    `groups` and `record` are the state to roll back to. `exchanges` lists the directory swaps and
    is written before the data is touched. `lost_members` are the member IDs of the project's
    unreachable hosts, which stay in the ring until the commit.
    """

    id: str
    by: str  # The user who started the restore.
    coordinator: str
    is_coordinator: bool
    load: Sequence[str]
    services: Sequence[FormerService]
    groups: Mapping[str, Checkpoint]
    record: Mapping[str, object]  # The project's state and deployment history.
    restore: Restore | None = None
    lost_members: Sequence[str] = ()
    boot_id: str = ""
    exchanges: Sequence[Mapping[str, str]] = ()
    emptied_services: Sequence[str] = ()  # After a rollback, these must still not start empty.
    is_exchanged: bool = False  # Whether the restored data has been swapped in.
    was_started: bool = False  # The application may have written to the restored data.
    outcome: str = ""  # The value of an Outcome, or "" until one has been decided.


def decide_as_coordinator(
    journal: Journal, published: Outcome | None, *, ready_release: str
) -> Outcome:
    """Decide the outcome on the coordinator.

    `ready_release` is the application's release if it is ready, and otherwise empty. An outcome
    that is already published is respected, because the other hosts may have rolled back while the
    coordinator was unreachable.
    """
    if journal.outcome:
        return Outcome(journal.outcome)
    if published is not None:
        return published
    # The journals of older versions do not name the release.
    is_ready = ready_release == journal.restore.release if journal.restore else bool(ready_release)
    return Outcome.COMMITTED if journal.is_exchanged and is_ready else Outcome.ROLLED_BACK


def should_roll_back_alone(waited_s: float, coordinator_unreachable_s: float) -> bool:
    """Return whether a host that has received no outcome should roll back on its own."""
    return coordinator_unreachable_s > COORDINATOR_LOST_S or waited_s > DECISION_MAX_S


def undo_own_writes(
    current: Checkpoint, checkpoint: Checkpoint, own_writes: Collection[str]
) -> Checkpoint:
    """Return a group's settings with the documents in `own_writes` reverted to a checkpoint.

    `own_writes` names the documents that were last written by this host, such as `config` or
    `secret/NAME`. A coordinator that lost power may have writes that the other hosts never saw and
    therefore did not revert.
    """

    def merge(
        prefix: str, current_bodies: dict[str, str], checkpoint_bodies: dict[str, str]
    ) -> dict[str, str]:
        written_by_others = {
            name: body for name, body in current_bodies.items() if prefix + name not in own_writes
        }
        return written_by_others | {
            name: body for name, body in checkpoint_bodies.items() if prefix + name in own_writes
        }

    return Checkpoint(
        config=(checkpoint if "config" in own_writes else current).config,
        secrets=merge("secret/", current.secrets, checkpoint.secrets),
        files=merge("file/", current.files, checkpoint.files),
    )
