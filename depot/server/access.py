"""Access control based on tokens, scopes and roles.

A request is allowed only if both the token's scopes and the account's role in the origin permit it.
A token therefore never has more rights than the role, which can change at any time. Reading public
data requires neither, and any token may look up its own account.

    Scope                       Allows                            Minimum role
    read                        all reads open to the account     readonly_member
    publish:ORIGIN|*            uploading packages                member
    promote:ORIGIN|*[/CHANNEL]  changing channels                 maintainer
    admin                       everything the account may do     administrator (for keys)

The `publish` and `promote` scopes also allow reading private packages. Creating origins and signing
keys requires `admin`, so an attacker cannot add a key with a stolen publishing token. The roles and
status codes match those of Habitat Builder.

A token consists of the prefix `stead_`, a public ID, 32 random bytes and a checksum. This format
lets secret scanners recognize tokens and lets the depot detect typos. Only a digest is stored, and
every token expires. Rejecting an unknown ID takes as long as rejecting a wrong secret.

This module performs no I/O.
"""

from __future__ import annotations

import hmac
import re
from collections.abc import Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct

from depot import channels
from depot.routes import ACCOUNT, needed_token
from hart.ident import ORIGIN
from hart.keys.access_token import PresentedToken, TokenFormat
from steadlib import limits
from steadlib.errors import DeniedError, FormatError, UsageError

TOKEN_FORMAT: Final = TokenFormat("stead_", b"stead-token")
build_token = TOKEN_FORMAT.mint  # Builds a token from a public ID and a secret.
parse_token = TOKEN_FORMAT.present  # Parses a token that a client has sent.
_NO_DIGEST: Final = bytes(32)  # Unknown tokens are compared with this digest, which never matches.


# System accounts, which appear in the audit trail and as the owners of mirrored origins. Users
# cannot take these names, because each is either invalid as an account name or reserved.
CONSOLE_ACCOUNT: Final = "(console)"  # Commands run on the depot's host.
LOGIN_ACCOUNT: Final = "(login)"
OPENID_ACCOUNT: Final = "(openid)"
DEPOT_ACCOUNT: Final = "(depot)"
UPSTREAM_ACCOUNT: Final = "upstream"
# Used if a user took the name "upstream" before it was reserved.
UPSTREAM_FALLBACK_ACCOUNT: Final = "(upstream)"
RESERVED_ACCOUNTS: Final = frozenset(
    filter(
        ACCOUNT.fullmatch,
        (
            CONSOLE_ACCOUNT,
            LOGIN_ACCOUNT,
            OPENID_ACCOUNT,
            DEPOT_ACCOUNT,
            UPSTREAM_ACCOUNT,
            UPSTREAM_FALLBACK_ACCOUNT,
        ),
    )
)


class Verb(StrEnum):
    READ = "read"
    PUBLISH = "publish"
    PROMOTE = "promote"
    ADMIN = "admin"


class Role(StrEnum):
    """An account's role in an origin, as in Habitat Builder, from lowest to highest."""

    READONLY_MEMBER = "readonly_member"
    MEMBER = "member"
    MAINTAINER = "maintainer"
    ADMINISTRATOR = "administrator"
    OWNER = "owner"

    def is_at_least(self, minimum: Role) -> bool:
        roles = list(Role)
        return roles.index(self) >= roles.index(minimum)


MINIMUM_ROLES: Final = {
    Verb.READ: Role.READONLY_MEMBER,
    Verb.PUBLISH: Role.MEMBER,
    Verb.PROMOTE: Role.MAINTAINER,
    Verb.ADMIN: Role.ADMINISTRATOR,
}


def get_inviter_role(role: Role) -> Role:
    """Return the lowest role that may invite a new member with `role`."""
    return Role.MAINTAINER if role is Role.READONLY_MEMBER else Role.ADMINISTRATOR


class Scope(Struct, frozen=True):
    """A permission that a token holds or that a request requires.

    In a token's scope, `origin` is a name or `*`, and a `channel` of None means all channels. In a
    required scope, an `origin` of None means that the request concerns no existing origin.
    """

    verb: Verb
    origin: str | None = None
    channel: str | None = None

    @classmethod
    def parse(cls, text: str) -> Scope:
        """Parse `read`, `admin`, `publish:ORIGIN` or `promote:ORIGIN[/CHANNEL]`.

        Raise UsageError for any other text.
        """
        word, colon, rest = text.partition(":")
        advice = (
            "use read, admin, publish:ORIGIN, promote:ORIGIN or promote:ORIGIN/CHANNEL; "
            "`*` matches every origin"
        )
        if word not in set(Verb):
            raise UsageError(f"scope {text!r}", "is not a valid scope", next=advice)
        verb = Verb(word)
        if verb in (Verb.READ, Verb.ADMIN):
            if colon:
                raise UsageError(f"scope {text!r}", f"`{verb}` takes no origin", next=advice)
            return cls(verb)
        origin, slash, channel = rest.partition("/")
        if origin != "*" and not ORIGIN.fullmatch(origin):
            raise UsageError(f"scope {text!r}", "has no valid origin", next=advice)
        if slash and (verb is not Verb.PROMOTE or not channels.NAME_PATTERN.fullmatch(channel)):
            raise UsageError(f"scope {text!r}", "has no valid channel", next=advice)
        return cls(verb, origin, channel or None)

    def __str__(self) -> str:
        origin = f":{self.origin}" if self.origin else ""
        channel = f"/{self.channel}" if self.channel else ""
        return f"{self.verb}{origin}{channel}"

    def covers(self, required_scope: Scope) -> bool:
        if self.verb is Verb.ADMIN:
            return True
        if self.verb is not required_scope.verb:
            return False
        return self.origin in (None, "*", required_scope.origin) and self.channel in (
            None,
            required_scope.channel,
        )


DEFAULT_SCOPES: Final = (Scope(Verb.ADMIN),)


class Grant(Struct, frozen=True):
    """A permission granted to a request, recorded so that it can be checked again later.

    `deny_with_401` and `minimum_role` are passed to `check_permission`, the latter as `at_least`.
    """

    required_scope: Scope
    deny_with_401: bool
    minimum_role: Role | None


class StoredToken(Struct, frozen=True, kw_only=True):
    """A token as stored in the catalog, without its secret.

    Times are in microseconds since the Unix epoch. `granted` lists the permissions granted during
    the current request (see permissions.py).
    """

    public_id: str
    account_id: int
    account: str
    digest: bytes
    scopes: tuple[Scope, ...]
    created_us: int
    expires_us: int
    last_used_us: int | None = None
    revoked_us: int | None = None
    granted: tuple[Grant, ...] = ()

    def allows(self, required_scope: Scope) -> bool:
        """Return whether the token's scopes cover `required_scope`, ignoring the account's role."""
        return any(scope.covers(required_scope) for scope in self.scopes)

    @property
    def readable_private_origins(self) -> tuple[str, ...] | None:
        """The origins whose private packages the scopes allow reading, or None for all.

        The account must also be a member of the origin.
        """
        if any(
            scope.verb in (Verb.READ, Verb.ADMIN) or scope.origin == "*" for scope in self.scopes
        ):
            return None
        return tuple(sorted({scope.origin for scope in self.scopes if scope.origin is not None}))


def parse_bearer_token(header: str) -> PresentedToken | None:
    """Extract the token from an `Authorization` header.

    Return None unless the header is exactly `Bearer TOKEN` with a well-formed token.
    """
    scheme, _, token_text = header.partition(" ")
    if scheme != "Bearer" or header.count(" ") != 1:
        return None
    return parse_token(token_text)


def verify_token(
    presented: PresentedToken, stored: StoredToken | None, now_us: int
) -> StoredToken | None:
    """Return the stored token, or None if it does not match, has expired or is revoked."""
    secret_matches = hmac.compare_digest(presented.digest, stored.digest if stored else _NO_DIGEST)
    if (
        stored is None
        or not secret_matches
        or stored.revoked_us is not None
        or now_us >= stored.expires_us
    ):
        return None
    return stored


def check_permission(
    token: StoredToken | None,
    required_scope: Scope,
    role: Role | None,
    *,
    deny_with_401: bool = False,
    owner: str | None = None,
    at_least: Role | None = None,
    invited: Role | None = None,
) -> StoredToken:
    """Return the token if it has the required permission, or raise DeniedError.

    The error has status 401 if there is no token and 403 otherwise. With `deny_with_401`, the
    status is always 401, as on Builder's channel routes. The error's `data["needs"]` describes a
    token that would be sufficient.

    `role` is the account's role in `required_scope.origin`, and `at_least` is the minimum role,
    which defaults to the entry in MINIMUM_ROLES. The error message uses `owner`, the origin's
    owner, and `invited`, the role offered by a pending invitation.
    """
    role_needed = at_least or MINIMUM_ROLES[required_scope.verb]
    # Errors name the scope as a token would hold it. `read` and `admin` take no origin there.
    token_scope = Scope(
        required_scope.verb,
        required_scope.origin if required_scope.verb in (Verb.PUBLISH, Verb.PROMOTE) else None,
        required_scope.channel,
    )
    denied_status = 401 if deny_with_401 else 403
    if token is None:
        raise build_missing_token_error(token_scope, owner)
    if required_scope.origin is not None and (role is None or not role.is_at_least(role_needed)):
        if invited is None:
            cause = _describe_missing_role(token.account, required_scope.origin, role_needed, owner)
        else:
            cause = (
                f"account {token.account} has not accepted its invitation to origin "
                f"{required_scope.origin}"
            )
        role_details = _build_role_details(
            token.account, required_scope.origin, role_needed, role, invited
        )
        raise _build_denied_error(cause, token_scope, owner, denied_status, **role_details)
    if not token.allows(required_scope):
        raise _build_denied_error(
            f"the token lacks the scope {token_scope}", token_scope, token.account, denied_status
        )
    return token


def _describe_missing_role(account: str, origin: str, role_needed: Role, owner: str | None) -> str:
    owner_clause = f", which belongs to {owner}" if owner else ""
    article = {Role.OWNER: "the", Role.ADMINISTRATOR: "an"}.get(role_needed, "a")
    return f"account {account} is not {article} {role_needed} of origin {origin}{owner_clause}"


def _build_role_details(
    account: str,
    origin: str,
    role_needed: Role,
    current_role: Role | None,
    invited_role: Role | None,
) -> dict[str, str]:
    """Return the details from which `needed_token` builds its advice on obtaining a role.

    The keys are `origin`, `member` (the account), `role` (the required role), `has` (the current
    role, if any) and `invited` (the role in a pending invitation, or "enough" if it suffices).
    """
    if role_needed is Role.OWNER:  # This role cannot be granted, so there is no advice.
        return {}
    details = {"origin": origin, "member": account, "role": str(role_needed)}
    if current_role is not None:
        details["has"] = str(current_role)
    if invited_role is not None:
        is_sufficient = invited_role.is_at_least(role_needed)
        details["invited"] = "enough" if is_sufficient else str(invited_role)
    return details


def build_missing_token_error(scope: Scope, owner: str | None = None) -> DeniedError:
    """Build the 401 error for a request that has no token."""
    return _build_denied_error("a token is required", scope, owner, 401)


def _build_denied_error(
    cause: str, scope: Scope, account: str | None, status: int, **role_details: str
) -> DeniedError:
    """Build a DeniedError that tells the user which token is needed.

    If the account's role is insufficient, `role_details` describes the required role.
    """
    needs = {"account": account or "NAME", "scope": str(scope), **role_details}
    return DeniedError(
        "access denied", cause, next=needed_token({"needs": needs}), status=status, needs=needs
    )


def check_account(name: str) -> str:
    """Return `name` if it is a valid account name, or raise FormatError."""
    if not ACCOUNT.fullmatch(name):
        raise FormatError(
            f"account {name!r}",
            "is not a valid account name",
            next="use letters, digits and _ . @ + -",
        )
    return name


def parse_scopes(texts: Sequence[str]) -> tuple[Scope, ...]:
    """Parse scopes from the command line, defaulting to all rights of the account."""
    return tuple(dict.fromkeys(Scope.parse(text) for text in texts)) or DEFAULT_SCOPES


_UNIT_S: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800, "y": 31_536_000}


def parse_expiry_s(text: str) -> int:
    """Convert a token lifetime such as `90d` or `12h` to seconds.

    Raise UsageError if the lifetime is malformed, zero or above the limit.
    """
    match = re.fullmatch(r"(?P<count>[0-9]{1,9})(?P<unit>[smhdwy])", text)
    seconds = int(match["count"]) * _UNIT_S[match["unit"]] if match else 0
    if not 0 < seconds <= limits.TOKEN_LIFE_MAX_S:
        raise UsageError(
            f"lifetime {text!r}",
            "must be a duration between 1s and 10y",
            next="for example 90d or 12h",
        )
    return seconds
