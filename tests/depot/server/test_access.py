"""Unit tests for access tokens, their scopes, and the roles of origin members."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from depot.server import access
from depot.server.access import Role, Scope, StoredToken, Verb
from steadlib.errors import DeniedError, FormatError, UsageError

TOKEN = access.build_token(bytes(range(10)), bytes(range(32)))


def make_stored_token(
    *scopes: str, expires_us: int = 1000, revoked_us: int | None = None
) -> StoredToken:
    presented = access.parse_token(TOKEN)
    assert presented is not None
    return StoredToken(
        public_id=presented.public_id,
        account_id=1,
        account="alice",
        digest=presented.digest,
        scopes=tuple(map(Scope.parse, scopes)),
        created_us=0,
        expires_us=expires_us,
        revoked_us=revoked_us,
    )


def get_denial_status(
    required: Scope, role: Role | None, *scopes: str, deny_with_401: bool = False
) -> object:
    """Return the HTTP status that denies a token with `scopes`. A non-member's role is None."""
    with pytest.raises(DeniedError) as caught:
        access.check_permission(
            make_stored_token(*scopes), required, role, deny_with_401=deny_with_401
        )
    return caught.value.data["status"]


@given(st.binary(min_size=10, max_size=10), st.binary(min_size=32, max_size=32))
def test_token_has_a_fixed_prefix_and_length_and_can_be_parsed(
    identity: bytes, secret: bytes
) -> None:
    """Secret scanners recognize tokens by the `stead_` prefix."""
    token = access.build_token(identity, secret)
    assert token.startswith("stead_")
    assert token.isascii()
    assert len(token) == len(TOKEN)
    presented = access.parse_token(token)
    assert presented is not None
    assert presented.public_id in token


@given(
    st.integers(min_value=0, max_value=len(TOKEN) - 1),
    st.sampled_from("abcdefghijklmnopqrstuvwxyz234567"),
)
def test_mistyped_token_is_rejected(index: int, char: str) -> None:
    """The token's checksum detects any single wrong character without a database query."""
    invalid = TOKEN[:index] + char + TOKEN[index + 1 :]
    if invalid == TOKEN:  # The replacement happens to be the original character.
        assert access.parse_token(invalid) is not None
    else:
        assert access.parse_token(invalid) is None


def test_digest_does_not_contain_the_secret() -> None:
    presented = access.parse_token(TOKEN)
    assert presented is not None
    assert presented.digest.hex() not in TOKEN
    assert bytes(range(32)) not in presented.digest


@pytest.mark.parametrize(
    "header",
    ["", "Bearer", "Basic x", f"bearer {TOKEN}", f"Bearer  {TOKEN}", f"Bearer {TOKEN} x", TOKEN],
)
def test_malformed_authorization_header_is_rejected(header: str) -> None:
    assert access.parse_bearer_token(header) is None


def test_bearer_header_is_parsed() -> None:
    assert access.parse_bearer_token(f"Bearer {TOKEN}") == access.parse_token(TOKEN)


def test_a_token_is_accepted_until_it_expires() -> None:
    presented = access.parse_token(TOKEN)
    assert presented is not None
    assert (
        access.verify_token(presented, make_stored_token(expires_us=1000), now_us=999) is not None
    )
    assert access.verify_token(presented, make_stored_token(expires_us=1000), now_us=1000) is None


def test_wrong_unknown_and_revoked_tokens_are_indistinguishable() -> None:
    presented = access.parse_token(TOKEN)
    # This token has the same public ID but a different secret.
    other = access.parse_token(access.build_token(bytes(range(10)), bytes(32)))
    assert presented is not None
    assert other is not None
    assert access.verify_token(other, make_stored_token(), now_us=1) is None
    assert access.verify_token(presented, stored=None, now_us=1) is None
    assert access.verify_token(presented, make_stored_token(revoked_us=5), now_us=1) is None


@pytest.mark.parametrize(
    "text",
    [
        "read",
        "admin",
        "publish:acme",
        "publish:*",
        "promote:acme",
        "promote:acme/stable",
        "promote:*/stable",
    ],
)
def test_scope_round_trips_through_a_string(text: str) -> None:
    assert str(Scope.parse(text)) == text


@pytest.mark.parametrize(
    "text",
    [
        "",
        "write",
        "read:acme",
        "admin:acme",
        "publish",
        "publish:",
        "publish:ACME",
        "publish:acme/stable",
        "promote:acme/",
        "promote:",
    ],
)
def test_invalid_scope_is_rejected(text: str) -> None:
    """A meaningless scope must not appear to grant anything."""
    with pytest.raises(UsageError):
        Scope.parse(text)


@pytest.mark.parametrize(
    ("scope", "required", "covered"),
    [
        ("publish:acme", Scope(Verb.PUBLISH, "acme"), True),
        ("publish:acme", Scope(Verb.PUBLISH, "evil"), False),
        ("publish:acme", Scope(Verb.PROMOTE, "acme", "stable"), False),
        ("publish:*", Scope(Verb.PUBLISH, "evil"), True),
        ("publish:*", Scope(Verb.ADMIN, "acme"), False),
        ("promote:acme", Scope(Verb.PROMOTE, "acme", "stable"), True),
        ("promote:acme/rc", Scope(Verb.PROMOTE, "acme", "rc"), True),
        ("promote:acme/rc", Scope(Verb.PROMOTE, "acme", "stable"), False),
        ("promote:*/rc", Scope(Verb.PROMOTE, "evil", "rc"), True),
        ("admin", Scope(Verb.ADMIN), True),
        ("admin", Scope(Verb.PUBLISH, "acme"), True),
        ("read", Scope(Verb.PUBLISH, "acme"), False),
    ],
)
def test_scope_covers_only_its_verb_origin_and_channel(
    scope: str, required: Scope, *, covered: bool
) -> None:
    assert Scope.parse(scope).covers(required) is covered


def test_anonymous_caller_gets_401_and_unauthorized_caller_gets_403() -> None:
    """Channel routes use `deny_with_401` to return 401 in both cases."""
    required = Scope(Verb.PUBLISH, "acme")
    with pytest.raises(DeniedError) as caught:
        access.check_permission(token=None, required_scope=required, role=None)
    assert caught.value.data["status"] == 401
    assert get_denial_status(required, Role.OWNER, "read") == 403
    assert get_denial_status(required, None, "publish:acme") == 403
    assert get_denial_status(required, None, "publish:acme", deny_with_401=True) == 401


def test_scope_and_role_are_both_needed() -> None:
    required = Scope(Verb.PROMOTE, "acme", "stable")
    assert access.check_permission(make_stored_token("promote:acme"), required, Role.MAINTAINER)
    assert get_denial_status(required, Role.MEMBER, "promote:acme") == 403
    assert get_denial_status(required, Role.OWNER, "promote:acme/rc") == 403
    assert get_denial_status(Scope(Verb.ADMIN, "acme"), Role.MAINTAINER, "admin") == 403


@pytest.mark.parametrize(
    ("scopes", "can_read", "private_origins"),
    [
        # None means that the scopes do not restrict the origins.
        (["read"], True, None),
        (["admin"], True, None),
        (["publish:acme"], False, ("acme",)),
        (["promote:acme/stable", "publish:tools"], False, ("acme", "tools")),
        (["publish:*"], False, None),
        (["publish:acme", "read"], True, None),
    ],
)
def test_restricted_token_reads_private_packages_only_of_its_origins(
    scopes: list[str], private_origins: tuple[str, ...] | None, *, can_read: bool
) -> None:
    """All other members-only data requires the `read` scope."""
    token = make_stored_token(*scopes)
    assert (token.allows(Scope(Verb.READ, "acme")), token.readable_private_origins) == (
        can_read,
        private_origins,
    )


def test_each_role_includes_the_lower_roles() -> None:
    roles = list(Role)
    for rank, role in enumerate(roles):
        assert [role.is_at_least(other) for other in roles] == [
            index <= rank for index in range(len(roles))
        ]


@pytest.mark.parametrize(
    ("text", "seconds"), [("90d", 7_776_000), ("1s", 1), ("2h", 7200), ("10y", 315_360_000)]
)
def test_token_lifetime_is_parsed_with_its_unit(text: str, seconds: int) -> None:
    assert access.parse_expiry_s(text) == seconds


@pytest.mark.parametrize("text", ["", "90", "0d", "-1d", "11y", "1.5d", "d", "1 d", "999999999y"])
def test_invalid_or_excessive_lifetime_is_rejected(text: str) -> None:
    """Every token must expire within ten years."""
    with pytest.raises(UsageError):
        access.parse_expiry_s(text)


@pytest.mark.parametrize("name", ["", "a b", "-x", "a/b", "x" * 101, "a\n"])
def test_invalid_account_name_is_rejected(name: str) -> None:
    """Account names appear in tables and logs."""
    with pytest.raises(FormatError):
        access.check_account(name)
