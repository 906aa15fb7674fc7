"""Find the ring members whose version of Stead is too old (see steadlib/version_check.py).

Such a member keeps serving. It is named, and changes that would depend on it are refused.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from steadlib.errors import ConflictError, InputError
from steadlib.version import is_too_old
from steadlib.version_check import build_too_old_error
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberId
from supervisor.gossip.records.records import Records
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.groups.facts import HOST_FACT_NAME, read_version


def read_member_version(records: Records, member: MemberId) -> str:
    """Return a member's version of Stead, or an empty string if it is unknown."""
    fact = read_host_fact(records, member, HOST_FACT_NAME)
    if fact is None or fact.body is None:
        return ""
    try:
        return read_version(fact).version
    except InputError:
        return ""


def iter_version_errors(records: Records, members: Iterable[RingMember]) -> Iterator[ConflictError]:
    for member in members:
        if is_too_old(version := read_member_version(records, member.id)):
            yield build_too_old_error(f"host {member.display_name}", version)


def require_supported_members(records: Records, members: Iterable[RingMember]) -> None:
    if error := next(iter_version_errors(records, members), None):
        raise error
