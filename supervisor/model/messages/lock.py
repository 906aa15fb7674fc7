"""Messages that lock a ring and show its operators."""

from msgspec import Struct

from supervisor.base.control.messages import GroupRequest, OperatorRole, Request
from supervisor.model.lock.operator_list import OperatorList


class OperatorRow(Struct, kw_only=True):
    name: str
    role: str
    groups: list[str]
    fingerprint: str


class LockStatus(Struct, kw_only=True):
    """The lock as one host sees it.

    `pinned` means that root has set the operators, and none of them has signed a list yet.
    `unconfirmed` names the members that trust another list or none, and the former peers of a host
    that has restarted alone. `unpermitted` holds a `GROUP on HOST` for each service that the ring
    ignores.
    """

    locked: bool
    pinned: bool
    list_id: str | None
    generation: int
    operators: list[OperatorRow]
    open_groups: list[str]
    unconfirmed: list[str]
    unpermitted: list[str]


class LockDraft(Struct, kw_only=True):
    """The next list without its operators and signature, and the list that it will replace.

    `removals` describes what the list takes away.
    """

    successor: OperatorList
    current: OperatorList
    removals: tuple[str, ...] = ()


class GetLock(Request[LockStatus], tag="ring operators"):
    required_role = OperatorRole.VIEW


class DraftLock(Request[LockDraft], tag="ring lock draft"):
    """Prepare a list, and publish nothing."""

    required_role = OperatorRole.ADMINISTER
    wanted: OperatorList


class ApplyLock(Request[LockStatus], tag="ring lock"):
    required_role = OperatorRole.ADMINISTER
    operators: OperatorList


class PinOperators(Request[LockStatus], tag="ring lock pin"):
    """Trust these operators on this host. Only the owner of the control socket may ask."""

    operators: OperatorList


class PermitGroup(GroupRequest[None], tag="ring permit"):
    required_role = OperatorRole.ADMINISTER
