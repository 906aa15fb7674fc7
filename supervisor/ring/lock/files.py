"""Store the operator list that this host trusts, and the permits that operators have given it."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from steadlib.errors import InputError, StorageError
from steadlib.files import is_absent, translate_os_errors
from steadlib.messages import from_plain, to_plain
from supervisor.gossip.records import checksummed_file
from supervisor.gossip.records.checksummed_file import Damaged
from supervisor.model.lock.operator_list import NEVER_LOCKED, OperatorList
from supervisor.model.settings import LOCK_REQUIRED_FILE
from supervisor.ring.lock.core.proofs import Approval

LIST_FILES: Final = ("operators", "operators.copy")
PINNED_STATE_FILE: Final = "operators.state"
PERMITS_FILE: Final = "permits"
UNREADABLE: Final = OperatorList()  # A lock without operators accepts no change.


def read_operators(directory: Path) -> OperatorList:
    """Return the trusted list. A host whose files are damaged stays locked."""
    fallback = NEVER_LOCKED
    for name in LIST_FILES:
        try:
            if (value := checksummed_file.read(directory / name)) is not None:
                return from_plain(value, OperatorList, thing=name)
        except Damaged, InputError, StorageError:
            fallback = UNREADABLE
    return fallback


def write_operators(directory: Path, operators: OperatorList) -> None:
    for name in LIST_FILES:
        checksummed_file.write(directory / name, to_plain(operators))


def read_pinned_state(directory: Path) -> list[bytes]:
    """Return the pages that list what was valid on this host when root pinned its operators."""
    try:
        value = checksummed_file.read(directory / PINNED_STATE_FILE)
    except Damaged, StorageError:
        return []
    return list(value or ())


def write_pinned_state(directory: Path, pages: list[bytes]) -> None:
    checksummed_file.write(directory / PINNED_STATE_FILE, pages)


def apply_launch_setting(directory: Path, operators: OperatorList | None) -> None:
    """Pin the operators of `--operators`, unless the host has a list that the ring maintains."""
    if operators is None:
        with translate_os_errors(directory):
            (directory / LOCK_REQUIRED_FILE).unlink(missing_ok=True)
        return
    checksummed_file.write(directory / LOCK_REQUIRED_FILE, None)
    if read_operators(directory) in (NEVER_LOCKED, UNREADABLE):
        write_operators(directory, replace(operators, closed_groups=UNSET))


def is_lock_required(directory: Path) -> bool:
    """Return whether the host ignores unlocking, which any member could replay to a new host."""
    return not is_absent(directory / LOCK_REQUIRED_FILE)


def read_permits(directory: Path) -> dict[str, Approval]:
    """Return the permits by group. `status` reports the groups whose permit is lost."""
    try:
        value = checksummed_file.read(directory / PERMITS_FILE)
        return from_plain(value or {}, dict[str, Approval], thing=PERMITS_FILE)
    except Damaged, InputError, StorageError:
        return {}


def write_permits(directory: Path, permits: dict[str, Approval]) -> None:
    checksummed_file.write(directory / PERMITS_FILE, to_plain(permits))
