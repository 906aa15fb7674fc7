"""The requests and replies of the depot's admin socket.

The field names are the JSON keys. A request's `do` key holds the tag that identifies its type.
"""

from types import get_original_bases
from typing import get_args

from msgspec import UNSET, Struct, UnsetType

from steadlib.messages import from_plain


class AdminRequest[Reply](Struct, tag_field="do"):
    """A request from the depot's operator. The type argument is the type of the reply."""

    @classmethod
    def read_reply(cls, value: object) -> Reply:
        """Convert a decoded JSON reply to this request's reply type."""
        bases = get_original_bases(cls)
        # For `class ListTokens(AdminRequest[Tokens])`, this yields `Tokens`.
        reply_type: type[Reply] = get_args(bases[0])[0]
        return from_plain(value, reply_type, thing="the depot's reply")


class AdminError(Struct):
    error: str  # The name of the exception's class.
    thing: str  # What failed.
    cause: str  # Why it failed.
    next: str  # What the user can do about it.
    error_code: str


class TokenId(Struct):
    id: str


class Token(TokenId):
    account: str
    scopes: list[str]
    state: str  # Whether the token is valid, has expired or is revoked.
    created_at: str
    expires_at: str
    last_used_at: str | None


class NewToken(Token):
    token: str  # The secret, which is shown only once.
    # Maps each origin that the scopes name, but in which the account lacks the required role, to
    # that origin's owner.
    foreign: dict[str, str] | UnsetType = UNSET


class Tokens(Struct):
    tokens: list[Token]


class CreateToken(AdminRequest[NewToken], tag="create"):
    account: str
    scopes: list[str]
    expires_s: int


class ListTokens(AdminRequest[Tokens], tag="list"):
    pass


class RevokeToken(AdminRequest[TokenId], tag="revoke"):
    id: str


class AccountName(Struct):
    account: str


class ConnectedAccount(AccountName):
    person: str  # The user's identity at the OpenID Connect provider.


class AccountState(AccountName):
    state: str  # Either "enabled" or "disabled".


class DisabledAccount(AccountState):
    tokens: int  # The number of revoked tokens.
    owns: list[str]  # The origins that the account still owns.
    given: list[str]  # The origins that were transferred to a new owner.


class AccountDetails(AccountState):
    sign_in: list[str]  # The account's sign-in methods.
    tokens: int  # The number of valid tokens.
    origins: dict[str, str]  # The account's role in each origin.
    created_at: str
    last_used_at: str | None


class Accounts(Struct):
    accounts: list[AccountDetails]


class SetPassword(AdminRequest[AccountName], tag="password"):
    account: str
    password: str


class ListAccounts(AdminRequest[Accounts], tag="list accounts"):
    pass


class ConnectAccount(AdminRequest[ConnectedAccount], tag="connect account"):
    """Link the OpenID user `person`, given as a subject ID or email address, to an account."""

    account: str
    person: str


class DisableAccount(AdminRequest[DisabledAccount], tag="disable account"):
    account: str
    heir: str | None  # The account that takes over the disabled account's origins.


class EnableAccount(AdminRequest[AccountState], tag="enable account"):
    account: str


class AwsRole(Struct):
    """A rule that lets hosts with an AWS role obtain tokens for a depot account."""

    id: int
    role: str  # A role ARN, or an AWS account ID for all of its roles.
    account: str  # The depot account.
    regions: list[str]
    depot: str  # The address at which the hosts reach the depot.


class AwsRoles(Struct):
    roles: list[AwsRole]


class AddRole(AdminRequest[AwsRole], tag="add role"):
    """Add an `AwsRole` rule, with `principal` as its `role` and `address` as its `depot`."""

    principal: str
    account: str
    regions: list[str]
    address: str
    origins: list[str] = []  # The origins in which the account becomes a read-only member.


class ListRoles(AdminRequest[AwsRoles], tag="list roles"):
    pass


class RemoveRole(AdminRequest[AwsRole], tag="remove role"):
    id: int


TokenRequest = CreateToken | ListTokens | RevokeToken
AccountRequest = SetPassword | ListAccounts | ConnectAccount | DisableAccount | EnableAccount
KnownRequest = TokenRequest | AccountRequest | AddRole | ListRoles | RemoveRole
