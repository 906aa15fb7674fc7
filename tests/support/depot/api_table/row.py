"""The row type of the API conformance table, which lists the expected response for each caller."""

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
# The scopes of the owner's restricted tokens, by caller name.
SCOPES: Final = {"read": "read", "publish": "publish:acme", "promote": "promote:acme"}
CALLERS: Final = (*ROLES, *SCOPES, "expired")
ALL_OK: Final = "200 200 200 200 200 200 200"  # No token is required.
ALL_PARTIAL: Final = "206 206 206 206 206 206 206"  # No token is required, and more pages follow.
SIGNED_IN: Final = "401 200 200 200 200 200 200"
MEMBER_ONLY_COUNTS: Final = (
    "0 0 1 1 1 1 1"  # Item counts per role for a package that is not public.
)


@dataclass(frozen=True, slots=True)
class Row:
    """A request and its expected response.

    `statuses` has one status code per role, in the order of ROLES. The request may contain
    placeholders: `{me}` is the caller's account, `{n}` is a number that changes after each
    successful write, and `{i}` is the ID of the invitation that `setup` created.
    """

    request: str
    statuses: str
    fields: str = ""  # Required JSON fields of a successful response, or of each of its items.
    setup: tuple[str, ...] = ()  # Setup steps; see `apply_setup_step`.
    send: Any = None  # The request body, as text or JSON.
    agent: str = "test"  # The User-Agent header.
    counts: str = ""  # The number of items that each role receives.
    page_range: str = ""  # The expected range_start, range_end and total_count.
    # For each field, its values in the first items of the list.
    first_values: dict[str, str] = field(default_factory=dict)
    # A regular expression for the body that the owner receives. "" requires an empty body.
    body_pattern: str | None = None
    scope: str = ""  # The token scope that the request requires, if any.
    # Expected prefixes of header values in a successful response.
    headers: dict[str, str] = field(default_factory=dict)

    def expected_statuses(self, caller: str) -> set[int]:
        """Return the acceptable status codes for one of CALLERS."""
        by_role = dict(zip(ROLES, map(int, self.statuses.split()), strict=True))
        if caller in by_role:
            return {by_role[caller]}
        if caller == "expired":
            return {401}
        if self.effective_role(caller) == "owner":
            return {by_role["owner"]}
        outsider_status = by_role["outsider"]
        is_outsider_denied = (
            outsider_status in (401, 403, 404) and outsider_status != by_role["owner"]
        )
        # For lists, an outsider receives the public items instead of an error.
        return {outsider_status} if is_outsider_denied or self.counts else {401, 403}

    def effective_role(self, caller: str) -> str:
        """Return the role that the depot treats the caller as, or "" for an invalid token."""
        if caller in ROLES or caller not in SCOPES:
            return caller if caller in ROLES else ""
        return "owner" if self.scope in ("", caller) else "outsider"
