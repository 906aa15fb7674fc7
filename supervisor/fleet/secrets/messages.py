"""The requests with which `stead apply` stores a fleet file's secrets and changes their readers.

A secret is stored under one or more *keys* of the groups' configurations. An *excluded* reader is
recorded as removed, and gets no new value. Any token can publish a declaration, so a new reader
also needs the operator's *consent*, which a present reader keeps.
"""

from hashlib import sha256

from supervisor.base.control.messages import Duration, GroupRequest, OperatorRole, Request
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
    only_if_equal: bool = False  # This only records that the key already has the same value.


class CompareFleetSecrets(Request[dict[str, bool]], tag="fleet secret compare"):
    """Ask a reader whether keys have certain values. The reply omits those that it cannot read.

    This confirms one guess for each key, so it needs the role that can make a service print them.
    """

    required_role = OperatorRole.ADMINISTER
    # The result of `hash_value` for each GROUP/KEY. It is encrypted for the reader, because a host
    # that forwards the request could otherwise test guesses against it.
    digests: dict[str, bytes]


def hash_value(value: str) -> bytes:
    return sha256(value.encode()).digest()


class ConsentToReaders(GroupRequest[None], tag="fleet secret consent", kw_only=True):
    """Let the responding host add readers once the declaration gives them the group's roles.

    Unless the ring is locked, this needs the control socket.
    """

    required_role = OperatorRole.ADMINISTER
    member_ids: tuple[str, ...]
    keys: tuple[str, ...]


class AwaitReaders(GroupRequest[None], tag="fleet secret readers outcome", kw_only=True):
    """Wait until the responding host sees that these keys have gained and lost these readers."""

    required_role = OperatorRole.ADMINISTER
    keys: tuple[str, ...]
    added: tuple[str, ...] = ()  # Member IDs, like `removed`.
    removed: tuple[str, ...] = ()
    wait_s: Duration
