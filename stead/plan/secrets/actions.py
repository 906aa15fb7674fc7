"""The typed actions of a plan for secrets. Each has its line in the shown plan.

- A secret has one value, which is stored under one or more *keys* of the groups' configurations.
- Readers and other hosts are given by their IDs. Only a present reader can add another.
- AWS instances are not listed in the file. They get access through a *role key*, which all
  instances of a role share, or through *reader rules*, which admit an IAM role.
- A *grant* runs just before the declaration is published, and a *removal* once the hosts have
  converged.

A *reader* can decrypt a secret. In a *locked* ring, changes need an operator's signature, and an
instance may run a group only if it can read the group's *permit secret*.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from stead.files.fleet_file import SecretKey
from stead.plan.lines import PlanLine
from steadlib.errors import SteadError


class Action(Struct, frozen=True, kw_only=True):
    line: PlanLine


class NewValue(Struct, frozen=True, kw_only=True):
    """A value that comes from a backup, the secret's variable, a generator or the operator."""

    name: str  # The name of the secret.
    first_key: SecretKey
    may_generate: bool
    could_be_copied: bool = False  # Whether a host that the command cannot use reads the value.
    is_known: bool = False  # Whether it is the secret's former value, as from a backup.


class CopiedValue(Struct, frozen=True, kw_only=True):
    """A value that `reader` decrypts from the key `source`."""

    source: SecretKey  # With its present version.
    reader: str


class Destination(Struct, frozen=True, kw_only=True):
    key: SecretKey
    readers: frozenset[str]


class StoreValue(Action, frozen=True, kw_only=True):
    value: NewValue | CopiedValue
    destinations: tuple[Destination, ...]
    # Whether storing the value already changes something. That holds only for a permit secret.
    takes_effect: bool = False


class AddHosts(Action, frozen=True, kw_only=True):
    """Listed hosts that a present reader adds once the declaration is published."""

    group: str
    member_ids: tuple[str, ...]
    keys_by_reader: dict[str, tuple[str, ...]]  # The keys that each present reader passes on.
    excluded: tuple[str, ...]  # The hosts among `member_ids` that were removed earlier.
    # In a locked ring, only an operator can undo their removal.
    needs_signature: bool = False
    # Whether the command adds the hosts before the revision, because that cannot be done later.
    is_immediate: bool = False

    @property
    def needs_operator(self) -> bool:
        return self.needs_signature or self.is_immediate


class AddRoleKeys(Action, frozen=True, kw_only=True):
    group: str
    role_keys: tuple[str, ...]
    reader: str  # A host that reads all of the group's secrets.


class AllowInstances(Action, frozen=True, kw_only=True):
    """Removed instances that their role's key or rule may admit again."""

    group: str
    member_ids: tuple[str, ...]


class WriteRules(Action, frozen=True, kw_only=True):
    group: str
    text: str
    author: str
    permit_readers: frozenset[str]  # The hosts that need the permit secret that the rules create.


class RemoveHosts(Action, frozen=True, kw_only=True):
    group: str
    member_ids: tuple[str, ...]
    unloading: tuple[str, ...]  # The hosts among `member_ids` that still have the service.
    keys: tuple[str, ...]  # The keys that they lose.
    reader: str | None  # A host that reads all of the group's secrets, if the command can use one.


class RemoveInstances(Action, frozen=True, kw_only=True):
    group: str
    reader_ids: tuple[str, ...]  # Instances and role keys.


class DeleteRules(Action, frozen=True, kw_only=True):
    group: str
    author: str


class StopAlerts(Action, frozen=True, kw_only=True):
    keys: tuple[str, ...]


Grant = StoreValue | AddRoleKeys | AllowInstances | WriteRules
Removal = RemoveHosts | RemoveInstances | WriteRules | DeleteRules | StopAlerts


class Planned[Kind_co: Action](Struct, frozen=True, kw_only=True):
    """The result of one part of the planner."""

    actions: tuple[Kind_co, ...] = ()
    obstacles: tuple[SteadError, ...] = ()  # The reasons why the file cannot be applied.
    notes: tuple[str, ...] = ()
    drift: tuple[str, ...] = ()  # The differences that no step resolves.


def combine[Kind_co: Action](parts: Iterable[Planned[Kind_co]]) -> Planned[Kind_co]:
    results = list(parts)
    return Planned(
        actions=tuple(action for result in results for action in result.actions),
        obstacles=tuple(obstacle for result in results for obstacle in result.obstacles),
        notes=tuple(note for result in results for note in result.notes),
        drift=tuple(line for result in results for line in result.drift),
    )
