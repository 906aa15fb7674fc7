"""Tests that the OpenID Connect client handles the variations among providers."""

from __future__ import annotations

from typing import Any

import pytest

pytest.importorskip("joserfc")

from depot.server.openid.claims import get_verified_email, merge_claims
from depot.server.openid.provider import OpenIdProvider, SignInAttempt
from steadlib.errors import DeniedError, UnavailableError
from tests.support.depot.openid_provider import SECRET, SUBJECT, LoopbackProvider, running_provider
from tests.support.errors import raises_error

pytestmark = pytest.mark.asyncio
ADA: dict[str, Any] = {
    "preferred_username": "ada",
    "email": "ada@example.org",
    "email_verified": True,
}


async def sign_in(
    provider: LoopbackProvider, *needed: str, domain: str = "", secret: str = SECRET
) -> dict[str, Any]:
    """Sign in at the provider and return the claims that the depot obtains."""
    async with running_provider(provider):
        client = OpenIdProvider(
            issuer=provider.issuer, client_id="stead", client_secret=secret, email_domain=domain
        )
        attempt = SignInAttempt("state", "nonce", "verifier")
        provider.sign_in(await client.build_authorization_url(attempt, "http://localhost/done"))

        async def list_required_claims(_: str) -> list[str]:
            return ["preferred_username", *needed]

        return dict(
            await client.fetch_claims(
                "code", attempt, "http://localhost/done", list_required_claims
            )
        )


@pytest.mark.parametrize("signs", [False, True])
async def test_missing_claims_are_fetched_from_userinfo(signs: bool) -> None:
    """Authelia and ZITADEL require this. Some providers also sign the UserInfo response."""
    provider = LoopbackProvider(userinfo_claims=ADA | {"groups": ["ops"]}, signs_userinfo=signs)
    claims = await sign_in(provider, domain="example.org")
    assert (claims["sub"], claims["preferred_username"], claims["groups"]) == (
        SUBJECT,
        "ada",
        ["ops"],
    )


async def test_userinfo_is_skipped_when_the_id_token_is_complete() -> None:
    """A provider whose UserInfo endpoint cannot be reached from the depot keeps working."""
    provider = LoopbackProvider(token_claims=ADA, userinfo_claims={})
    assert (await sign_in(provider, domain="example.org"))["preferred_username"] == "ada"
    assert "userinfo" not in provider.requests
    # UserInfo is queried if the depot also needs a claim that the token lacks, here `groups`.
    assert (
        await sign_in(
            LoopbackProvider(token_claims=ADA, userinfo_claims={"groups": ["ops"]}), "groups"
        )
    )["groups"] == ["ops"]


async def test_userinfo_for_another_subject_is_ignored() -> None:
    claims = await sign_in(LoopbackProvider(userinfo_claims=ADA | {"sub": "somebody-else"}))
    assert "preferred_username" not in claims
    with pytest.raises(DeniedError, match="verified email address"):
        await sign_in(
            LoopbackProvider(userinfo_claims=ADA | {"sub": "somebody-else"}), domain="example.org"
        )


@pytest.mark.parametrize("auth_method", ["client_secret_basic", "client_secret_post"])
@pytest.mark.parametrize("advertises_only_it", [False, True])
async def test_client_secret_is_sent_with_the_method_that_the_provider_accepts(
    auth_method: str, advertises_only_it: bool
) -> None:
    """Many providers advertise all methods but accept only one per client."""
    advertised = (
        [auth_method]
        if advertises_only_it
        else ["client_secret_post", "private_key_jwt", "client_secret_basic"]
    )
    provider = LoopbackProvider(
        auth_method=auth_method, advertised_methods=advertised, token_claims=ADA
    )
    assert (await sign_in(provider))["preferred_username"] == "ada"
    assert provider.requests[-1] == auth_method
    if advertises_only_it:
        assert len(provider.requests) == 1  # No other method was tried first.


async def test_invalid_client_error_includes_a_hint() -> None:
    with pytest.raises(UnavailableError, match="returned HTTP 401 'invalid_client'") as caught:
        await sign_in(LoopbackProvider(token_claims=ADA), secret="wrong")
    # An error's `next` is the suggested next step.
    assert "client_secret_post" in caught.value.next


async def test_unsupported_keys_in_the_key_set_are_ignored() -> None:
    """A provider may add such keys at any time."""
    unusual = (
        {"kty": "EC", "crv": "P-999", "x": "AA", "y": "AA", "kid": "2"},
        {"kty": "RSA", "e": "AQAB", "kid": "3"},
        {"kty": "AKP", "alg": "ML-DSA-44", "pub": "AA"},
        {"kid": "4"},
        {"kty": "RSA", "n": 7, "e": "AQAB"},
        {"kty": "RSA", "use": "enc", "n": "AA", "e": "AQAB", "kid": "1"},
        "text",
        None,
    )
    assert (await sign_in(LoopbackProvider(token_claims=ADA, keys=unusual)))[
        "preferred_username"
    ] == "ada"  # type: ignore[arg-type]


async def test_id_token_is_rejected_without_a_usable_key() -> None:
    client = OpenIdProvider(issuer="https://login.example", client_id="stead", client_secret="s")
    for keys in ({}, {"keys": None}, {"keys": []}, {"keys": {"kty": "RSA"}}):
        with raises_error("denied", status=401):
            client.verify_id_token("a.b.c", keys, SignInAttempt("state", "nonce", "verifier"))


@pytest.mark.parametrize(
    ("claims", "userinfo", "address"),
    [
        ({"email": "a@x.org"}, {"email": "a@x.org", "email_verified": True}, "a@x.org"),
        ({"email": "a@x.org"}, {"email": "b@y.org", "email_verified": True}, "b@y.org"),
        (
            {"email": "a@x.org", "email_verified": "true"},
            {"email": "b@y.org", "email_verified": True},
            "a@x.org",
        ),
        # An empty result means that no address is verified.
        ({"email": "a@x.org"}, {"email_verified": True}, ""),
        # Microsoft Entra ID sends `xms_edov` instead of `email_verified`.
        ({"email": "a@x.org", "xms_edov": "1"}, {}, "a@x.org"),
        ({"email": "a@x.org", "xms_edov": False}, {}, ""),
        ({"email": ["a@x.org"], "email_verified": True}, {}, ""),
    ],
)
async def test_email_must_be_verified_by_the_source_that_supplied_it(
    claims: dict[str, Any], userinfo: dict[str, Any], address: str
) -> None:
    """Otherwise the verification flag of one address could be applied to another."""
    assert (
        get_verified_email(merge_claims({"sub": "1"} | claims, {"sub": "1"} | userinfo)) == address
    )
