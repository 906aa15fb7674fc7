"""The list of operators that a locked ring obeys, and the rule by which one list replaces another.

A host trusts either a signed list or a *pin*, which is a list that root has stored on the host.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from fnmatch import fnmatchcase
from typing import Final

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from steadlib.messages import to_plain
from steadlib.wire import encode
from supervisor.base.control.messages import OperatorRole, Revision
from supervisor.gossip.records.digest import hash16
from supervisor.model.lock.ssh_keys import compute_fingerprint, find_signer

ALL_GROUPS: Final = "*"
WHOLE_RING: Final = ""  # The group of whatever belongs to no service group.
ANCESTORS_MAX: Final = 256


def matches_any(name: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)


class Operator(Struct, frozen=True, kw_only=True):
    """A person or program with an SSH key. `groups` holds patterns of service groups."""

    name: str
    key: str
    role: OperatorRole = OperatorRole.ADMINISTER
    groups: tuple[str, ...] = (ALL_GROUPS,)

    @property
    def id(self) -> bytes:
        return hash16(self.key.encode())[:8]

    @property
    def description(self) -> str:
        groups = ",".join(self.groups)
        return f"{self.name} ({self.role} for {groups}, {compute_fingerprint(self.key)})"

    def get_role(self, group: str) -> OperatorRole:
        """Return the operator's role in a group. Every operator may view every group."""
        return self.role if matches_any(group, self.groups) else OperatorRole.VIEW

    @property
    def is_administrator(self) -> bool:
        return self.get_role(WHOLE_RING) is OperatorRole.ADMINISTER


class OperatorList(Struct, frozen=True, kw_only=True):
    """One version of the list.

    `lock_id` is random, and keeps signatures from being valid in another ring of the same name.
    `ancestors` holds the IDs of the lists that this one replaces. Any member may run a group that
    matches `open_groups`. `pages` names the documents that list what stays valid from before.
    Only an operators file has `closed_groups`, which is never part of a signed list.
    """

    operators: tuple[Operator, ...] = ()
    open_groups: tuple[str, ...] = ()
    is_locked: bool = True
    ring: bytes = b""
    lock_id: bytes = b""
    generation: Revision = 0
    ancestors: tuple[bytes, ...] = ()
    pages: tuple[bytes, ...] = ()
    signature: bytes = b""
    closed_groups: tuple[str, ...] | UnsetType = UNSET

    @property
    def message(self) -> bytes:
        """The text that an administrator signs."""
        return b"stead operator list" + encode(to_plain(replace(self, signature=b"")))

    @property
    def id(self) -> bytes:
        return hash16(self.message)

    @property
    def signer(self) -> str:
        return find_signer(self.message, self.signature)

    @property
    def is_pin(self) -> bool:
        return self.is_locked and not self.signature

    def find_operator(self, key: str) -> Operator | None:
        return next((operator for operator in self.operators if operator.key == key), None)

    def is_administrator(self, key: str) -> bool:
        operator = self.find_operator(key)
        return operator is not None and operator.is_administrator

    def list_keys_by_privilege(self) -> list[str]:
        """Return all keys, starting with those that permit the most."""
        ranked = sorted(
            self.operators,
            key=lambda entry: (entry.is_administrator, list(OperatorRole).index(entry.role)),
            reverse=True,
        )
        return [operator.key for operator in ranked]

    def list_administrators(self) -> list[str]:
        return [operator.key for operator in self.operators if operator.is_administrator]

    def replaces(self, current: OperatorList) -> bool:
        """Return whether a host that trusts `current` must trust this list instead.

        The signer must be an administrator in both lists, so that nobody signs away all access.
        """
        if self.generation <= current.generation or not self.is_administrator(self.signer):
            return False
        if current.signature and current.id not in self.ancestors:
            return False  # The signer did not know `current`, which may have removed an operator.
        return not current.is_locked or current.is_administrator(self.signer)


NEVER_LOCKED: Final = OperatorList(is_locked=False)


def find_latest(current: OperatorList, candidates: Collection[OperatorList]) -> OperatorList:
    """Follow the chain of lists that begins at `current`, and return its end."""
    ordered = sorted(candidates, key=lambda entry: (entry.generation, entry.id))
    if not current.signature:
        # Begin as late as possible. The chain may be broken, or contain a removed operator's fork.
        current = next((entry for entry in reversed(ordered) if entry.replaces(current)), current)
    for candidate in ordered:
        if candidate.replaces(current):
            current = candidate
    return current
