"""Decide where the supervisor's HTTP gateway may listen and which requests it accepts.

The decisions are based on the settings, the environment and the request headers.

- The gateway listens on a non-loopback address only if it has a token, uses TLS, or open access is
  explicitly allowed.
- If it uses TLS but has neither its own token nor client certificates, it responds only to the
  ring's operators.
- The token is compared in constant time before any other part of the request is processed. An
  operator token is also accepted.
- Without a token, the Host header must be a loopback address. Otherwise a web page could reach the
  gateway through its own domain name (DNS rebinding).

Keep the imports minimal, because the command-line client uses this module before the supervisor
starts.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from hashlib import blake2b
from hmac import compare_digest
from pathlib import Path
from secrets import token_bytes
from typing import Final

from steadlib.errors import DeniedError, UsageError
from steadlib.http.loopback import is_loopback
from steadlib.server.tls import TlsFiles
from supervisor.features.gateway.port import listen
from supervisor.gossip.messages import Address
from supervisor.model.settings import HttpSettings, format_listen_address

TOKEN_VARIABLES: Final = ("STEAD_GATEWAY_AUTH_TOKEN", "HAB_SUP_GATEWAY_AUTH_TOKEN")


class AccessControl:
    """The policy that decides which requests the gateway accepts."""

    def __init__(
        self,
        token: str,
        *,
        requires_loopback_host: bool,
        operators_only: bool = False,
        is_operator: Callable[[str], bool],
    ) -> None:
        self._key = token_bytes(32)
        self._digest = self._hash(token.encode()) if token else None
        self._requires_loopback_host = requires_loopback_host
        self._operators_only = operators_only
        self._is_operator = is_operator

    def _hash(self, data: bytes) -> bytes:
        """Hash a token, so that the time of a comparison does not reveal the token's length."""
        return blake2b(data, key=self._key, digest_size=32).digest()

    def check(self, method: str, headers: Mapping[str, str]) -> None:
        """Authenticate a request, then check that its method is read-only.

        Raise DeniedError if access is denied, with status 401 for a missing or wrong token. Raise
        UsageError for methods other than GET and HEAD.
        """
        self._authenticate(headers)
        if method not in ("GET", "HEAD"):
            raise UsageError(
                f"method {method}",
                "is not allowed for this URL",
                next="use GET, or use the stead command",
                status=405,
            )

    def _authenticate(self, headers: Mapping[str, str]) -> None:
        if self._digest is not None or self._operators_only:
            token = get_bearer_token(headers)
            matches = compare_digest(
                self._hash(token.encode(errors="surrogateescape")), self._digest or bytes(32)
            )
            if not matches and not self._is_operator(token):
                advice = (
                    "send `Authorization: Bearer TOKEN` with the supervisor's gateway token or a "
                    "token from `stead sup token create`"
                )
                raise DeniedError("token", "is missing or invalid", next=advice, status=401)
        elif self._requires_loopback_host and not is_loopback_name(headers.get("Host", "")):
            raise DeniedError(
                "host",
                "is not a loopback name or address",
                next="connect to 127.0.0.1, [::1] or localhost, or use a token",
            )


def get_bearer_token(headers: Mapping[str, str]) -> str:
    """Return the request's bearer token, or an empty string if it has none."""
    scheme, _, token = headers.get("Authorization", "").partition(" ")
    return token.strip() if scheme.lower() == "bearer" else ""


def is_loopback_name(host: str) -> bool:
    """Return whether a Host header is a loopback address or `localhost`, ignoring the port."""
    has_port = host.count(":") == 1 or "]:" in host  # As in `localhost:9631` or `[::1]:9631`.
    name = host.rpartition(":")[0] if has_port else host
    return not name or is_loopback(name.removeprefix("[").removesuffix("]"))


def check_gateway_settings(http: HttpSettings, environ: Mapping[str, str]) -> None:
    """Raise any error that would prevent the gateway from starting.

    This runs early, while the user can still see the error. It leaves no socket open.
    """
    if http.listen is None:
        return
    tls = get_tls_files(http)
    refuse_open_access(
        http.listen,
        is_authenticated=bool(get_gateway_token(environ) or http.ca_certs or http.key),
        allow_open=http.anybody,
    )
    if tls is not None:
        tls.create_context()  # This raises an error if the files are unusable.
    listen(http.listen, fixed=http.listen_fixed).close()


def get_gateway_token(environ: Mapping[str, str]) -> str:
    return next((environ[name] for name in TOKEN_VARIABLES if environ.get(name)), "")


def get_tls_files(http: HttpSettings) -> TlsFiles | None:
    """Return the TLS files, or None if TLS is disabled.

    Raise UsageError if the key or the certificate is missing.
    """
    if not (http.key or http.certs or http.ca_certs):
        return None
    if not (http.key and http.certs):
        raise UsageError(
            "--certs" if http.key else "--key",
            "is missing: TLS requires --key and --certs",
            next="pass both options or neither",
        )
    return TlsFiles(
        certificate=Path(http.certs),
        key=Path(http.key),
        client_authorities=Path(http.ca_certs) if http.ca_certs else None,
    )


def refuse_open_access(address: Address, *, is_authenticated: bool, allow_open: bool) -> None:
    """Raise UsageError if the gateway would be open to the network without permission.

    `is_authenticated` means that access requires the gateway token, a client certificate or an
    operator token. `allow_open` means that the operator has allowed open access.
    """
    if not (is_loopback(address[0]) or is_authenticated or allow_open):
        raise UsageError(
            f"--listen-http {format_listen_address(address)}",
            "would expose this host's services to the network without authentication",
            next=f"enable TLS with --key and --certs, set {TOKEN_VARIABLES[0]}, or add --http-open",
        )
