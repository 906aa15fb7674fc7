"""Messages about access to a ring: its keys, join tokens, join rules and operator tokens.

Join tokens and join rules admit new hosts, and operator tokens authorize users. Each `Request[T]`
is answered with a `T`.
"""

from typing import Annotated

from msgspec import Meta, Struct, field

from supervisor.base.control.messages import Duration, OperatorRole, Request


class RingKeyUse(Struct, kw_only=True):
    """One ring key and its use by the live members."""

    id: str
    revision: str
    fingerprint: str
    # Whether this is the primary key, with which members should encrypt.
    is_primary: bool = field(name="in_use")
    used_by: list[str]  # The members that encrypt with the key.
    # The members that have not confirmed that they hold the key.
    missing_on: list[str] = field(name="lacking")


class RingKeyList(Struct, kw_only=True):
    ring: str | None
    members: int  # The number of live members.
    keys: list[RingKeyUse]
    removed: list[str]  # The IDs of removed keys.


class ListRingKeys(Request[RingKeyList], tag="ring key list"):
    pass


class RingKeyChanged(Struct, kw_only=True):
    ring: str
    key: str
    revision: str
    members: int
    waiting_for: list[str]  # The members that have not confirmed the change.


class RingKeyChange(Request[RingKeyChanged], kw_only=True):
    wait_s: Duration | None = None


class AddRingKey(RingKeyChange, tag="ring key add"):
    key: str | None = None  # None generates a new key.


class UseRingKey(RingKeyChange, tag="ring key use"):
    key: str
    force: bool = False


class RemoveRingKey(RingKeyChange, tag="ring key remove"):
    key: str
    force: bool = False
    # Also revoke join tokens and rules, so that key holders cannot rejoin.
    revoke_join_access: bool = field(name="exclude", default=False)


class JoinTokenCreated(Struct, kw_only=True):
    token: str
    id: str
    ring: str
    expires: str
    uses: int


class CreateJoinToken(Request[JoinTokenCreated], tag="ring token create"):
    required_role = OperatorRole.ADMINISTER
    lifetime_s: Duration = field(name="for_s", default=3600.0)  # The lifetime of the token.
    # The number of hosts that can join with the token.
    uses: Annotated[int, Meta(ge=0, le=10_000_000)] = 1
    note: str = ""


class JoinTokenRow(Struct, kw_only=True):
    id: str
    state: str
    max_uses: int = field(name="uses")  # The number of hosts that can join with the token.
    use_count: int = field(name="used")  # The number of hosts that have joined with it.
    expires: str
    note: str


class JoinTokenList(Struct, kw_only=True):
    ring: str | None
    fingerprint: str | None
    rows: list[JoinTokenRow]


class ListJoinTokens(Request[JoinTokenList], tag="ring token list"):
    required_role = OperatorRole.ADMINISTER


class JoinTokensRevoked(Struct, kw_only=True):
    ring: str
    revoked: list[str]
    fingerprint: str
    unconfirmed: list[str] = []  # The members that may still accept the tokens.


class RevokeJoinTokens(Request[JoinTokensRevoked], tag="ring token revoke"):
    required_role = OperatorRole.ADMINISTER
    id: str | None = None
    all: bool = False


class JoinRulesApplied(Struct, kw_only=True):
    ring: str
    rules: int  # The number of rules.
    fingerprint: str


class ApplyJoinRules(Request[JoinRulesApplied], tag="ring join-rules apply"):
    required_role = OperatorRole.ADMINISTER
    text: str
    file: str = "join rules"  # The name of the text's source, for error messages.


class JoinRulesText(Struct, kw_only=True):
    ring: str | None
    fingerprint: str | None
    text: str


class GetJoinRules(Request[JoinRulesText], tag="ring join-rules show"):
    required_role = OperatorRole.VIEW


class OperatorTokenRow(Struct, kw_only=True):
    id: str
    name: str
    role: str
    kind: str
    state: str
    expires: str


class ListOperatorTokens(Request[list[OperatorTokenRow]], tag="sup token list"):
    required_role = OperatorRole.ADMINISTER


class OperatorTokenCreated(OperatorTokenRow):
    token: str


class CreateOperatorToken(Request[OperatorTokenCreated], tag="sup token create"):
    required_role = OperatorRole.ADMINISTER
    name: str
    role: str = "view"
    # The token's lifetime. The handler validates it, because its limit exceeds that of a Duration.
    lifetime_s: float = field(name="for_s", default=90 * 86_400.0)


class OperatorTokenRevoked(Struct, kw_only=True):
    id: str
    name: str  # This is empty if the token had been revoked before.
    sessions: int  # The number of sessions that were revoked along with the token.
    unconfirmed: list[str] = []  # The members that may still accept the token.


class RevokeOperatorToken(Request[OperatorTokenRevoked], tag="sup token revoke"):
    required_role = OperatorRole.ADMINISTER
    id: str
