"""Providers in the forms that OpenID Connect permits."""

from __future__ import annotations

from typing import Any

import pytest

pytest.importorskip("joserfc")

from depot.server.openid.claims import get_verified_email, merge_claims
from depot.server.openid.provider import OpenIdProvider, SignInAttempt
from steadlib.errors import DeniedError, SteadError, UnavailableError
from tests.support.depot.openid_provider import SECRET, SUBJECT, LoopbackProvider, running

pytestmark = pytest.mark.asyncio
ADA: dict[str, Any] = {
    "preferred_username": "ada",
    "email": "ada@example.org",
    "email_verified": True,
}


async def told(
    provider: LoopbackProvider, *needed: str, domain: str = "", secret: str = SECRET
) -> dict[str, Any]:
    """What the depot learns about a person who signs in there."""
    async with running(provider):
        client = OpenIdProvider(
            issuer=provider.issuer, client_id="stead", client_secret=secret, email_domain=domain
        )
        attempt = SignInAttempt("state", "nonce", "verifier")
        provider.sign_in(await client.build_authorization_url(attempt, "http://localhost/done"))

        async def asked(_: str) -> list[str]:
            return ["preferred_username", *needed]

        return dict(await client.fetch_claims("code", attempt, "http://localhost/done", asked))


@pytest.mark.parametrize("signs", [False, True])
async def test_what_the_id_token_lacks_is_asked_for(signs: bool) -> None:
    """As Authelia and ZITADEL answer; some sign this answer too."""
    provider = LoopbackProvider(at_userinfo=ADA | {"groups": ["ops"]}, signs_userinfo=signs)
    found = await told(provider, domain="example.org")
    assert (found["sub"], found["preferred_username"], found["groups"]) == (SUBJECT, "ada", ["ops"])


async def test_a_complete_id_token_needs_no_further_question() -> None:
    """A provider whose UserInfo endpoint cannot be reached from the depot keeps working."""
    provider = LoopbackProvider(in_token=ADA, at_userinfo={})
    assert (await told(provider, domain="example.org"))["preferred_username"] == "ada"
    assert "userinfo" not in provider.asked
    assert (await told(LoopbackProvider(in_token=ADA, at_userinfo={"groups": ["ops"]}), "groups"))[
        "groups"
    ] == ["ops"]


async def test_userinfo_about_another_person_does_not_count() -> None:
    found = await told(LoopbackProvider(at_userinfo=ADA | {"sub": "somebody-else"}))
    assert "preferred_username" not in found
    with pytest.raises(DeniedError, match="verified email address"):
        await told(
            LoopbackProvider(at_userinfo=ADA | {"sub": "somebody-else"}), domain="example.org"
        )


@pytest.mark.parametrize("takes", ["client_secret_basic", "client_secret_post"])
@pytest.mark.parametrize("names_it", [False, True])
async def test_the_secret_is_sent_as_the_provider_takes_it(takes: str, names_it: bool) -> None:
    """Many providers fix one way for each client, and list all."""
    lists = (
        [takes] if names_it else ["client_secret_post", "private_key_jwt", "client_secret_basic"]
    )
    provider = LoopbackProvider(takes=takes, lists=lists, in_token=ADA)
    assert (await told(provider))["preferred_username"] == "ada"
    assert provider.asked[-1] == takes
    assert len(provider.asked) == 1 or not names_it


async def test_a_refused_client_is_told_what_to_check() -> None:
    with pytest.raises(UnavailableError, match="returned HTTP 401 'invalid_client'") as refused:
        await told(LoopbackProvider(in_token=ADA), secret="wrong")
    assert "client_secret_post" in refused.value.next


async def test_unusual_keys_beside_the_right_one_are_ignored() -> None:
    """A provider may add some at any time."""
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
    assert (await told(LoopbackProvider(in_token=ADA, keys=unusual)))["preferred_username"] == "ada"  # type: ignore[arg-type]


async def test_without_any_usable_key_nobody_signs_in() -> None:
    """An answer whose keys are no list is as good as none."""
    client = OpenIdProvider(issuer="https://login.example", client_id="stead", client_secret="s")
    for keys in ({}, {"keys": None}, {"keys": []}, {"keys": {"kty": "RSA"}}):
        with pytest.raises(SteadError, match="is invalid"):
            client.verify_id_token("a.b.c", keys, SignInAttempt("state", "nonce", "verifier"))


@pytest.mark.parametrize(
    ("claims", "more", "address"),
    [
        ({"email": "a@x.org"}, {"email": "a@x.org", "email_verified": True}, "a@x.org"),
        ({"email": "a@x.org"}, {"email": "b@y.org", "email_verified": True}, "b@y.org"),
        (
            {"email": "a@x.org", "email_verified": "true"},
            {"email": "b@y.org", "email_verified": True},
            "a@x.org",
        ),
        ({"email": "a@x.org"}, {"email_verified": True}, ""),
        ({"email": "a@x.org", "xms_edov": "1"}, {}, "a@x.org"),
        ({"email": "a@x.org", "xms_edov": False}, {}, ""),
        ({"email": ["a@x.org"], "email_verified": True}, {}, ""),
    ],
)
async def test_an_address_counts_if_the_same_source_confirms_it(
    claims: dict[str, Any], more: dict[str, Any], address: str
) -> None:
    """Else a confirmed address would lend its mark to another one."""
    assert get_verified_email(merge_claims({"sub": "1"} | claims, {"sub": "1"} | more)) == address
