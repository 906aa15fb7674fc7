"""A row of the table of the depot's HTTP interface, and the callers that are its columns."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Final

ROLES: Final = (
    "anonymous",
    "outsider",
    "readonly_member",
    "member",
    "maintainer",
    "administrator",
    "owner",
)
# of further tokens of the owner
SCOPES: Final = {"read": "read", "publish": "publish:acme", "promote": "promote:acme"}
CALLERS: Final = (*ROLES, *SCOPES, "expired")
ALL: Final = "200 200 200 200 200 200 200"  # everybody, also without a token
MORE: Final = "206 206 206 206 206 206 206"  # everybody, and there is another page
SIGNED_IN: Final = "401 200 200 200 200 200 200"
MEMBERS: Final = "0 0 1 1 1 1 1"  # how much each role sees of what is not public


@dataclass(frozen=True, slots=True)
class Row:
    """A request and its answer for each role, in the order of ROLES.

    `{me}` is the role, `{n}` another number for each successful request, and `{i}` the id of an
    invitation in `given`.
    """

    request: str
    statuses: str
    fields: str = ""  # of the answer if it succeeds, or of each item in it
    given: tuple[str, ...] = ()  # what must be there, see `lay` of world.py
    send: Any = None  # the body, as text or JSON
    agent: str = "test"  # the User-Agent
    counts: str = ""  # how many items each role gets
    span: str = ""  # range_start, range_end and total_count
    shows: dict[str, str] = field(default_factory=dict)  # the first values of some fields
    says: str | None = None  # a regular expression for the text that the owner gets; "" for none
    scope: str = ""  # which one the owner's token needs; "": any, or none
    headers: dict[str, str] = field(default_factory=dict)  # the beginnings of some, if it succeeds

    def wanted(self, caller: str) -> set[int]:
        """The statuses that a role may get, or a token of the owner that has expired or has one
        scope.
        """
        by_role = dict(zip(ROLES, map(int, self.statuses.split()), strict=True))
        if caller in by_role:
            return {by_role[caller]}
        if caller == "expired":
            return {401}
        if self.role_of(caller) == "owner":
            return {by_role["owner"]}
        outside = by_role["outsider"]
        differs = outside in (401, 403, 404) and outside != by_role["owner"]
        # of a list an outsider gets a part
        return {outside} if differs or self.counts else {401, 403}

    def role_of(self, caller: str) -> str:
        """The role whose answer a caller gets; empty for an invalid token."""
        if caller in ROLES or caller not in SCOPES:
            return caller if caller in ROLES else ""
        return "owner" if self.scope in ("", caller) else "outsider"
