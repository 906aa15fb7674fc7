"""An OpenID Connect client that uses the authorization code flow with PKCE.

The provider's configuration and keys are fetched for every sign-in, so key rotation takes effect
immediately. An ID token must be signed by the provider, be issued for this client and this sign-in
attempt, and not have expired. The depot contacts only the configured issuer and the endpoints that
the issuer advertises.

Accounts and sessions are handled in depot/server/accounts_and_login/openid_routes.py.
"""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, urlencode, urlsplit

from msgspec import Struct

from depot.server.openid.claims import EMAIL_CLAIM, get_verified_email, merge_claims, needs_userinfo
from steadlib.about import advise_extra
from steadlib.errors import DeniedError, NotFoundError, UnavailableError, UsageError
from steadlib.http.loopback import is_loopback
from steadlib.http.network_error import describe_network_error
from steadlib.http.session import HttpClient
from steadlib.limits import MIB

if TYPE_CHECKING:
    from joserfc.jwk import KeySet

# The timeout for one request to the provider, kept short because a user is waiting.
REQUEST_TIMEOUT_S: Final = 10.0
# A provider's configuration and keys typically take about 10 KiB.
MAX_RESPONSE_BYTES: Final = 1 * MIB

BASIC_AUTH_METHOD: Final = "client_secret_basic"
POST_AUTH_METHOD: Final = "client_secret_post"


class ClientAuth(Struct, frozen=True):
    """The headers and form fields that authenticate the depot at the token endpoint."""

    headers: Mapping[str, str]
    form: Mapping[str, str]


def list_auth_methods(
    configuration: Mapping[str, object], client_id: str, secret: str
) -> list[ClientAuth]:
    """Return the client authentication methods to try, most likely first.

    If the provider lists no usable method, return both, because many providers configure one method
    per client.
    """
    credentials = ":".join(quote(text, safe="") for text in (client_id, secret))
    methods = {
        BASIC_AUTH_METHOD: ClientAuth(
            headers={"Authorization": f"Basic {base64.b64encode(credentials.encode()).decode()}"},
            form={},
        ),
        POST_AUTH_METHOD: ClientAuth(
            headers={}, form={"client_id": client_id, "client_secret": secret}
        ),
    }
    supported = configuration.get("token_endpoint_auth_methods_supported")
    if not isinstance(supported, list):
        supported = []
    supported_methods = [method for name, method in methods.items() if name in supported]
    return supported_methods or list(methods.values())


RequiredClaimsLookup = Callable[[str], Awaitable[Collection[str]]]
ALGORITHMS: Final = [
    "RS256",
    "RS384",
    "RS512",
    "PS256",
    "PS384",
    "PS512",
    "ES256",
    "ES384",
    "ES512",
    "Ed25519",
    "EdDSA",
]  # Never allow the HMAC (`HS*`) algorithms or `none`.
LEEWAY_S: Final = 60  # The allowed clock skew between the depot and the provider.


class ClientRefusedError(UnavailableError):
    """The provider rejected the depot's client authentication."""


class SignInAttempt(Struct, frozen=True):
    """The secrets of one sign-in attempt, kept in the user's browser until the callback."""

    state: str
    nonce: str
    verifier: str


@dataclass(frozen=True, slots=True, kw_only=True)
class OpenIdProvider:
    issuer: str
    client_id: str
    client_secret: str = field(repr=False)
    groups_claim: str = "groups"  # The name of the claim that lists the user's groups.
    # The email domain required to sign in. If empty, all of the provider's users may sign in.
    email_domain: str = ""

    async def build_authorization_url(self, attempt: SignInAttempt, redirect_uri: str) -> str:
        """Return the URL of the provider's sign-in page, which redirects back to `redirect_uri`."""
        async with HttpClient(timeout_s=REQUEST_TIMEOUT_S) as client:
            configuration = await self._fetch_configuration(client)
        challenge = (
            base64.urlsafe_b64encode(hashlib.sha256(attempt.verifier.encode()).digest())
            .decode()
            .rstrip("=")
        )
        query = {
            "response_type": "code",
            "client_id": self.client_id,
            "redirect_uri": redirect_uri,
            "scope": _choose_scope(configuration),
            "state": attempt.state,
            "nonce": attempt.nonce,
            "code_challenge": challenge,
            "code_challenge_method": "S256",
        }
        endpoint = _get_endpoint(configuration, "authorization_endpoint")
        separator = "&" if "?" in endpoint else "?"
        return f"{endpoint}{separator}{urlencode(query)}"

    async def fetch_claims(
        self,
        code: str,
        attempt: SignInAttempt,
        redirect_uri: str,
        get_required_claims: RequiredClaimsLookup,
    ) -> Mapping[str, object]:
        """Exchange an authorization code for the user's claims.

        `get_required_claims` is called with the subject and returns the names of the required
        claims. If the ID token lacks any of them, the UserInfo endpoint is queried. Raise
        DeniedError if the provider's response is invalid.
        """
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": redirect_uri,
            "code_verifier": attempt.verifier,
        }
        async with HttpClient(timeout_s=REQUEST_TIMEOUT_S) as client:
            configuration = await self._fetch_configuration(client)
            tokens = await self._exchange_code(client, configuration, form)
            keys = await _fetch_json(client, "GET", _get_endpoint(configuration, "jwks_uri"))
            claims = self.verify_id_token(str(tokens.get("id_token", "")), keys, attempt)
            required_names = set(await get_required_claims(str(claims["sub"])))
            if self.email_domain:
                required_names.add(EMAIL_CLAIM)
            if (
                needs_userinfo(claims, required_names)
                and "userinfo_endpoint" in configuration
                and "access_token" in tokens
            ):
                auth_headers = {"Authorization": f"Bearer {tokens['access_token']}"}
                url = _get_endpoint(configuration, "userinfo_endpoint")
                body = await _fetch_body(client, "GET", url, headers=auth_headers)
                claims = merge_claims(claims, self._parse_userinfo(body, keys))
        self.check_domain(claims)
        return claims

    async def _exchange_code(
        self, client: HttpClient, configuration: Mapping[str, object], form: Mapping[str, str]
    ) -> Mapping[str, object]:
        """Exchange an authorization code for tokens, trying each authentication method."""
        refusals = list[ClientRefusedError]()
        for client_auth in list_auth_methods(configuration, self.client_id, self.client_secret):
            try:
                return await _fetch_json(
                    client,
                    "POST",
                    _get_endpoint(configuration, "token_endpoint"),
                    data={**form, **client_auth.form},
                    headers=client_auth.headers,
                )
            except ClientRefusedError as error:
                refusals.append(error)
        raise refusals[0]

    def verify_id_token(
        self, id_token: str, keys: Mapping[str, object], attempt: SignInAttempt
    ) -> Mapping[str, object]:
        """Verify an ID token and return its claims.

        Raise DeniedError unless the provider issued it for this client and sign-in attempt.
        """
        required_claims: dict[str, object] = {
            "nonce": {"essential": True, "value": attempt.nonce},
            "exp": {"essential": True},
        }
        return self._verify_jwt(id_token, keys, required_claims)

    def _parse_userinfo(self, body: bytes, keys: Mapping[str, object]) -> Mapping[str, object]:
        """Parse a UserInfo response, which is either plain JSON or a signed JWT."""
        if body.lstrip().startswith(b"{"):
            return _parse_object(body, self.issuer)
        return self._verify_jwt(body.decode(errors="replace").strip(), keys, required_claims={})

    def _verify_jwt(
        self, text: str, keys: Mapping[str, object], required_claims: dict[str, object]
    ) -> Mapping[str, object]:
        from joserfc import jwt
        from joserfc.errors import JoseError

        registry = jwt.JWTClaimsRegistry(
            leeway=LEEWAY_S,
            iss={"essential": True, "value": self.issuer},
            aud={"essential": True, "value": self.client_id},
            sub={"essential": True},
            **required_claims,
        )
        try:
            claims: Mapping[str, object] = jwt.decode(
                text, load_usable_keys(keys), algorithms=ALGORITHMS
            ).claims
            registry.validate(claims)
        except (JoseError, ValueError, KeyError, TypeError) as error:
            raise DeniedError(
                f"sign-in with {self.issuer}",
                f"the provider's response is invalid: {error}",
                next="sign in again",
                status=401,
            ) from error
        return claims

    def check_domain(self, claims: Mapping[str, object]) -> None:
        """Raise DeniedError if the user has no verified email in the required domain."""
        address = get_verified_email(claims)
        if self.email_domain and not address.endswith(f"@{self.email_domain.lower()}"):
            cause = f"only users with a verified email address at {self.email_domain} may sign in"
            advice = "sign in to the provider with a different account"
            if not address:
                cause += ", and the provider did not send a verified address"
                advice = (
                    "configure the provider to send the email and email_verified claims (Entra ID: "
                    "email and xms_edov)"
                )
            raise DeniedError(f"sign-in with {self.issuer}", cause, next=advice, status=403)

    async def _fetch_configuration(self, client: HttpClient) -> Mapping[str, object]:
        configuration = await _fetch_json(
            client, "GET", f"{self.issuer.rstrip('/')}/.well-known/openid-configuration"
        )
        if configuration.get("issuer") != self.issuer:
            cause = f"reports its issuer as {str(configuration.get('issuer'))[:200]!a}"
            raise UnavailableError(
                f"OpenID provider {self.issuer}",
                cause,
                next="pass exactly that value to --openid-issuer",
            )
        return configuration


def _choose_scope(configuration: Mapping[str, object]) -> str:
    """Return the scopes to request, including `groups` only if the provider supports it.

    Some providers send groups only on request, while others reject unknown scopes.
    """
    supported = configuration.get("scopes_supported")
    if isinstance(supported, list) and "groups" in supported:
        return "openid profile email groups"
    return "openid profile email"


def create_provider(
    issuer: str, client_id: str, client_secret: str, domain: str = "", groups: str = "groups"
) -> OpenIdProvider:
    """Create a provider from the operator's settings, or raise UsageError if invalid."""
    parts = urlsplit(issuer)
    is_local_http = parts.scheme == "http" and is_loopback(parts.hostname or "")
    if parts.scheme != "https" and not is_local_http:
        raise UsageError(
            f"OpenID issuer {issuer!r}",
            "is not an https URL",
            next="--openid-issuer https://login.example.org",
        )
    if not client_id or not client_secret:
        raise UsageError(
            "the OpenID client",
            "the client ID or secret is missing",
            next="pass --openid-client NAME and set STEAD_OPENID_SECRET",
        )
    try:
        import joserfc  # noqa: F401
    except ImportError as error:
        raise NotFoundError("joserfc", "is not installed", next=advise_extra("openid")) from error
    return OpenIdProvider(
        issuer=issuer,
        client_id=client_id,
        client_secret=client_secret,
        email_domain=domain,
        groups_claim=groups,
    )


async def _fetch_json(
    client: HttpClient, method: str, url: str, **options: Any
) -> Mapping[str, object]:
    """Fetch a small JSON object, or raise UnavailableError."""
    return _parse_object(await _fetch_body(client, method, url, **options), url)


async def _fetch_body(client: HttpClient, method: str, url: str, **options: Any) -> bytes:
    """Return the body of a response, or raise UnavailableError if its status is not 200."""
    subject = f"OpenID provider at {urlsplit(url).hostname}"
    try:
        response = await client.request(method, url, limit=MAX_RESPONSE_BYTES, **options)
    except OSError as error:
        raise UnavailableError(
            subject, f"is not responding: {describe_network_error(error)}", next="try again"
        ) from error
    if response.status != 200:
        raise _build_provider_error(subject, response.status, response.body)
    return response.body


def _build_provider_error(subject: str, status: int, raw: bytes) -> UnavailableError:
    try:
        error_code = str(json.loads(raw).get("error", ""))[:100]
    except ValueError, RecursionError, AttributeError:
        error_code = ""
    cause = f"returned HTTP {status} {error_code!a}"
    if status == 401 or error_code in ("invalid_client", "unauthorized_client"):
        advice = (
            "in the provider's settings, check the client ID, secret and redirect URL, and that "
            "client_secret_basic or client_secret_post is allowed"
        )
        return ClientRefusedError(subject, cause, next=advice)
    return UnavailableError(subject, cause, next="check the client ID, secret and redirect URL")


def _parse_object(raw: bytes, url: str) -> Mapping[str, object]:
    try:
        value = json.loads(raw)
    except ValueError, RecursionError:
        value = None
    if not isinstance(value, dict):
        raise UnavailableError(
            f"OpenID provider at {urlsplit(url).hostname}",
            "did not return a JSON object",
            next="check --openid-issuer",
        )
    return value


def load_usable_keys(jwks: Mapping[str, Any]) -> KeySet:
    """Return the signature verification keys in a JWK set.

    Unknown and incomplete keys are skipped, as section 5 of RFC 7517 specifies.
    """
    from joserfc.errors import JoseError
    from joserfc.jwk import JWKRegistry, KeySet

    keys = []
    for jwk in jwks["keys"]:
        with suppress(JoseError, ValueError, KeyError, TypeError, AttributeError):
            if jwk.get("use", "sig") == "sig":
                keys.append(JWKRegistry.import_key(jwk))
    return KeySet(keys)


def _get_endpoint(configuration: Mapping[str, object], name: str) -> str:
    value = configuration.get(name)
    if not isinstance(value, str) or urlsplit(value).scheme not in ("https", "http"):
        raise UnavailableError(
            "the OpenID provider",
            f"has no valid {name} in its discovery document",
            next="check --openid-issuer",
        )
    return value
