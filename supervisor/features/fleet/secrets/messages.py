"""The requests with which `stead apply` stores a fleet file's secrets and changes their readers."""

from supervisor.base.control.messages import GroupRequest, OperatorRole
from supervisor.model.messages.config import StoreSecret


class StoreFleetSecret(StoreSecret, tag="fleet secret store"):
    required_role = OperatorRole.ADMINISTER


class ExcludeReaders(GroupRequest[None], tag="fleet secret exclude", kw_only=True):
    """Record removals, which the remaining readers carry out, or let hosts be admitted again."""

    required_role = OperatorRole.ADMINISTER
    exclude: tuple[str, ...] = ()
    allow: tuple[str, ...] = ()


class CopyFleetSecret(GroupRequest[None], tag="fleet secret copy", kw_only=True):
    """Store a value under a second key. This adds readers, so it needs the control socket."""

    key: str
    source: str  # GROUP/KEY
    readers: list[str]
