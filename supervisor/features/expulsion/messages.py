"""The request and the reply of `stead ring expel`."""

from msgspec import Struct

from supervisor.base.control.messages import Duration, OperatorRole, Request


class ExposedSecret(Struct, kw_only=True):
    """A secret that an expelled host could read."""

    group: str
    key: str
    next: str  # The command that changes it.
    # For a generated password, the groups and keys under which it is stored.
    password_copies: list[tuple[str, str]] = []
    domain: str = ""  # For a certificate that Stead has requested, its domain.


class MemberExpelled(Struct, kw_only=True):
    member: str
    name: str
    key: str  # The ID of the new key.
    members: list[str]  # The members that have the new key.
    waiting_for: list[str]  # The reachable members that have not confirmed it.
    absent: list[str]  # The members that can fetch it when they return.
    secrets: list[ExposedSecret]


class ExpelMember(Request[MemberExpelled], tag="ring expel"):
    required_role = OperatorRole.ADMINISTER
    member: str
    keeps_tokens: bool = False
    wait_s: Duration | None = None
