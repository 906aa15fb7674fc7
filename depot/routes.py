"""Define the depot's HTTP API: its routes, headers, pagination and error statuses.

The client and the server share this module. The requests are handled in depot/server/app.py.

- Paths match Habitat's Builder API and are relative to a prefix, `/v1` by default. Each variable
  part is percent-encoded as a single path segment.
- An error response contains plain text, or a problem document if the client accepts
  `application/problem+json`.
- IDs are strings. Times are in ISO 8601 format with microseconds and without a time zone.
- Clients retry after the statuses that steadlib/recovery.py classifies as transient. Status 501
  means that the depot does not serve the target, and 507 means that its disk is full.
- A SteadError has a subject (`thing`), a reason (`cause`) and advice (`next`). Its `data` holds any
  further details.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any, Final
from urllib.parse import quote, urlsplit, urlunsplit

from depot import default_address
from hart.ident import ORIGIN
from steadlib.errors import (
    ConflictError,
    DeniedError,
    ErrorCode,
    FormatError,
    InputError,
    LimitError,
    NotFoundError,
    SteadError,
    StorageError,
    TrustError,
    UnavailableError,
    UsageError,
)
from steadlib.recovery import Recovery, classify_status

DEFAULT_PORT: Final = default_address.DEFAULT_PORT
DEFAULT_URL: Final = default_address.DEFAULT_URL
DEFAULT_PREFIX: Final = "/v1"
DEFAULT_TARGET: Final = "x86_64-linux"

# The file name for the client's cache. Habitat's client requires this header.
X_FILENAME: Final = "X-Filename"
# The stored artifact's BLAKE2b-256 checksum in hexadecimal. It is sent with downloads and with a
# 409 response to an upload.
X_CHECKSUM: Final = "X-Checksum"
PROBLEM_JSON: Final = "application/problem+json"
OCTET_STREAM: Final = "application/octet-stream"
NO_CACHE: Final = "private, no-cache, no-store"
CACHE_YEAR: Final = "public, max-age=31536000"
# Caches may store the response but must revalidate it on every use.
REVALIDATED: Final = "public, no-cache"

PAGE: Final = 50  # The number of rows per page, which the API fixes.


@dataclass(frozen=True, slots=True)
class Route:
    """An API endpoint, identified by an HTTP method and a path pattern.

    Each `{name}` in the pattern stands for one path segment. `query` lists the supported query
    parameters.
    """

    method: str
    pattern: str
    query: tuple[str, ...] = ()

    def path(self, **parts: str) -> str:
        """Return the path relative to the prefix, with every part percent-encoded.

        Raise KeyError if a part is missing.
        """
        return self.pattern.format_map(
            {name: quote(value, safe="") for name, value in parts.items()}
        )


# Lists of query parameters that several routes share.
PAGED = ("range", "distinct")  # For listings. `range` is the offset of the first row.
TARGET_PARAMS = ("target",)  # For routes that concern a release for one target.
# For routes that describe or send a file. `checksum` selects one specific file of a release.
FILE_PARAMS = (*TARGET_PARAMS, "format", "checksum")
# Clients send this if they can also read Stead's package format (see
# docs/internals/package-format.md).
READS_STEAD: Final = {"format": "HART-2"}
# Clients send this if they will follow a redirect to the depot's object store.
REDIRECT: Final = {"redirect": "true"}
# For routes that support long polling. `known` is the ident that the client already has. The depot
# holds the request for up to `wait` seconds, until the newest release differs from `known`.
LONG_POLL_PARAMS = (*FILE_PARAMS, "wait", "known")

STATUS = Route("GET", "/status")
OPENAPI = Route("GET", "/openapi.json")
PROFILE = Route("GET", "/profile")
PROFILE_CHANGE = Route("PATCH", "/profile")
TOKEN_LIST = Route("GET", "/profile/access-tokens")
TOKEN_CREATE = Route("POST", "/profile/access-tokens")
TOKEN_DELETE = Route("DELETE", "/profile/access-tokens/{token}")
LICENSE_SHOW = Route("GET", "/profile/license")
LICENSE_CHANGE = Route("PUT", "/profile/license")
# Unlike TOKEN_LIST, this listing includes each token's scopes and time of last use.
TOKEN_DETAILS = Route("GET", "/profile/tokens")
SIGN_IN = Route("POST", "/sign-in")
ROLE_SIGN_IN = Route("POST", "/sign-in/aws")
LOGIN_START = Route("POST", "/login")
LOGIN_COLLECT = Route("POST", "/login/{code}")
AUTHENTICATE = Route("GET", "/authenticate/{code}")  # The Builder API's name for LOGIN_COLLECT.
USER_ORIGINS = Route("GET", "/user/origins")
USER_INVITATIONS = Route("GET", "/user/invitations")

ORIGIN_CREATE = Route("POST", "/depot/origins")
ORIGIN_SHOW = Route("GET", "/depot/origins/{origin}")
ORIGIN_CHANGE = Route("PUT", "/depot/origins/{origin}")
ORIGIN_DELETE = Route("DELETE", "/depot/origins/{origin}")
ORIGIN_TRANSFER = Route("POST", "/depot/origins/{origin}/transfer/{user}")
ORIGIN_DEPART = Route("POST", "/depot/origins/{origin}/depart")
# This listing includes roles and invitations, whereas Builder's route returns only names.
MEMBERS = Route("GET", "/depot/origins/{origin}/members")
USERS = Route("GET", "/depot/origins/{origin}/users")
USER_REMOVE = Route("DELETE", "/depot/origins/{origin}/users/{user}")
ROLE_SHOW = Route("GET", "/depot/origins/{origin}/users/{user}/role")
ROLE_CHANGE = Route("PUT", "/depot/origins/{origin}/users/{user}/role", ("role",))
# Set the role of a group from the OpenID provider.
GROUP_ROLE = Route("PUT", "/depot/origins/{origin}/groups/{group}", ("role",))
GROUP_REMOVE = Route("DELETE", "/depot/origins/{origin}/groups/{group}")
INVITE = Route("POST", "/depot/origins/{origin}/users/{user}/invitations", ("role",))
INVITATIONS = Route("GET", "/depot/origins/{origin}/invitations")
INVITATION_ACCEPT = Route("PUT", "/depot/origins/{origin}/invitations/{invitation}")
INVITATION_IGNORE = Route("PUT", "/depot/origins/{origin}/invitations/{invitation}/ignore")
INVITATION_RESCIND = Route("DELETE", "/depot/origins/{origin}/invitations/{invitation}")
KEY_LIST = Route("GET", "/depot/origins/{origin}/keys")
KEY_LATEST = Route("GET", "/depot/origins/{origin}/keys/latest")
KEY_UPLOAD = Route("POST", "/depot/origins/{origin}/keys/{revision}")
KEY_GENERATE = Route("POST", "/depot/origins/{origin}/keys")
SECRET_KEY_LATEST = Route("GET", "/depot/origins/{origin}/secret_keys/latest")
SECRET_KEY_UPLOAD = Route("POST", "/depot/origins/{origin}/secret_keys/{revision}")
ENCRYPTION_KEY = Route("GET", "/depot/origins/{origin}/encryption_key")
SECRET_LIST = Route("GET", "/depot/origins/{origin}/secret")
SECRET_ADD = Route("POST", "/depot/origins/{origin}/secret")
SECRET_DELETE = Route("DELETE", "/depot/origins/{origin}/secret/{name}")
INTEGRATION_LIST = Route("GET", "/depot/origins/{origin}/integrations")
INTEGRATION_NAMES = Route("GET", "/depot/origins/{origin}/integrations/{integration}/names")
INTEGRATION_ADD = Route("PUT", "/depot/origins/{origin}/integrations/{integration}/{name}")
INTEGRATION_SHOW = Route("GET", "/depot/origins/{origin}/integrations/{integration}/{name}")
INTEGRATION_DELETE = Route("DELETE", "/depot/origins/{origin}/integrations/{integration}/{name}")
REGISTRY_CHECK = Route("POST", "/ext/integrations/{integration}/credentials/validate")
KEY_DOWNLOAD = Route("GET", "/depot/origins/{origin}/keys/{revision}")

SEARCH = Route("GET", "/depot/pkgs/search/{query}", PAGED)
LIST_ORIGIN = Route("GET", "/depot/pkgs/{origin}", PAGED)
LIST_NAME = Route("GET", "/depot/pkgs/{origin}/{name}", PAGED)
VERSIONS = Route("GET", "/depot/pkgs/{origin}/{name}/versions")
LATEST = Route("GET", "/depot/pkgs/{origin}/{name}/latest", FILE_PARAMS)
LIST_VERSION = Route("GET", "/depot/pkgs/{origin}/{name}/{version}", PAGED)
LATEST_OF_VERSION = Route("GET", "/depot/pkgs/{origin}/{name}/{version}/latest", FILE_PARAMS)
PACKAGE = Route("GET", "/depot/pkgs/{origin}/{name}/{version}/{release}", FILE_PARAMS)
UPLOAD = Route(
    "POST", "/depot/pkgs/{origin}/{name}/{version}/{release}", ("checksum", "target", "forced")
)
DOWNLOAD = Route(
    "GET", "/depot/pkgs/{origin}/{name}/{version}/{release}/download", (*FILE_PARAMS, *REDIRECT)
)
# Download a delta from the release `since`, given as VERSION/RELEASE.
UPDATE = Route(
    "GET", "/depot/pkgs/{origin}/{name}/{version}/{release}/update", (*TARGET_PARAMS, "since")
)
VISIBILITY = Route("PATCH", "/depot/pkgs/{origin}/{name}/{version}/{release}/{visibility}")
PACKAGE_DELETE = Route(
    "DELETE",
    "/depot/pkgs/{origin}/{name}/{version}/{release}",
    (*TARGET_PARAMS, "exact", "running"),
)
RDEPS = Route("GET", "/rdeps/{origin}/{name}", TARGET_PARAMS)
SETTINGS_LIST = Route("GET", "/depot/{origin}/pkgs", ("range",))
SETTINGS_SHOW = Route("GET", "/settings/{origin}/{name}")
SETTINGS_CREATE = Route("POST", "/settings/{origin}/{name}")
SETTINGS_UPDATE = Route("PUT", "/settings/{origin}/{name}")
SETTINGS_DELETE = Route("DELETE", "/settings/{origin}/{name}")
# Yank a release.
RELEASE_NOTICE = Route("PUT", "/depot/notices/{origin}/{name}/{version}/{release}")
RELEASE_NOTICE_REMOVE = Route("DELETE", "/depot/notices/{origin}/{name}/{version}/{release}")
PACKAGE_NOTICE = Route("PUT", "/depot/notices/{origin}/{name}")  # Deprecate a package.
PACKAGE_NOTICE_REMOVE = Route("DELETE", "/depot/notices/{origin}/{name}")
NOTICES = Route("GET", "/depot/origins/{origin}/notices")
PRUNE = Route("POST", "/depot/origins/{origin}/prune", ("keep", "age", "dry_run"))
CHANNEL_RULES = Route("GET", "/depot/channels/{origin}/{channel}/rules")
CHANNEL_RULES_CHANGE = Route("PUT", "/depot/channels/{origin}/{channel}/rules")
# List the releases that are waiting for approval from other accounts.
APPROVALS = Route("GET", "/depot/origins/{origin}/approvals", ("range", "channel"))
CHANNEL_HISTORY = Route("GET", "/depot/channels/{origin}/{channel}/history", ("range",))
CHANNEL_REVERT = Route("PUT", "/depot/channels/{origin}/{channel}/revert", ("to",))
EVENTS = Route("GET", "/depot/events", ("range", "from_date", "to_date", "channel", "query"))
PUBLIC_BUILDER_EVENTS = Route("GET", "/depot/events/saas")
# Download or upload a release's attestations, such as its SBOM and provenance.
EVIDENCE = Route("GET", "/depot/pkgs/{origin}/{name}/{version}/{release}/evidence", TARGET_PARAMS)
EVIDENCE_UPLOAD = Route(
    "POST", "/depot/pkgs/{origin}/{name}/{version}/{release}/evidence", TARGET_PARAMS
)
PACKAGE_CHANNELS = Route(
    "GET", "/depot/pkgs/{origin}/{name}/{version}/{release}/channels", TARGET_PARAMS
)

# Show how far the newest releases have been promoted.
PIPELINE = Route("GET", "/depot/pipelines/{origin}/{name}", ("count",))
# List the hosts that run a release or one of its dependents.
RUNNING = Route("GET", "/depot/running", ("ident",))
INVENTORY = Route("GET", "/depot/inventory", ("component",))
# One host sends this report on behalf of its whole ring.
RUNNING_REPORT = Route("PUT", "/depot/running/{member}")

CHANNEL_LIST = Route("GET", "/depot/channels/{origin}", ("sandbox",))
CHANNEL_CREATE = Route("POST", "/depot/channels/{origin}/{channel}")
CHANNEL_DELETE = Route("DELETE", "/depot/channels/{origin}/{channel}")
# The channel state signed by the origin (see depot/channel_state.py).
CHANNEL_STATE = Route("GET", "/depot/channels/{origin}/{channel}/state")
CHANNEL_SIGN = Route("PUT", "/depot/channels/{origin}/{channel}/state")
CHANNEL_PKGS = Route("GET", "/depot/channels/{origin}/{channel}/pkgs", PAGED)
# List the newest release of each package in the channel.
CHANNEL_HEADS = Route("GET", "/depot/channels/{origin}/{channel}/pkgs/_latest", TARGET_PARAMS)
CHANNEL_LIST_NAME = Route("GET", "/depot/channels/{origin}/{channel}/pkgs/{name}", PAGED)
CHANNEL_LATEST = Route(
    "GET", "/depot/channels/{origin}/{channel}/pkgs/{name}/latest", LONG_POLL_PARAMS
)
CHANNEL_LIST_VERSION = Route(
    "GET", "/depot/channels/{origin}/{channel}/pkgs/{name}/{version}", PAGED
)
CHANNEL_LATEST_OF_VERSION = Route(
    "GET", "/depot/channels/{origin}/{channel}/pkgs/{name}/{version}/latest", LONG_POLL_PARAMS
)
CHANNEL_PACKAGE = Route(
    "GET", "/depot/channels/{origin}/{channel}/pkgs/{name}/{version}/{release}", FILE_PARAMS
)
PROMOTE_ALL = Route("PUT", "/depot/channels/{origin}/{channel}/pkgs/promote", ("channel",))
DEMOTE_ALL = Route("PUT", "/depot/channels/{origin}/{channel}/pkgs/demote", ("channel",))
PROMOTE = Route(
    "PUT",
    "/depot/channels/{origin}/{channel}/pkgs/{name}/{version}/{release}/promote",
    (*TARGET_PARAMS, "all_targets"),
)
DEMOTE = Route(
    "PUT",
    "/depot/channels/{origin}/{channel}/pkgs/{name}/{version}/{release}/demote",
    (*TARGET_PARAMS, "all_targets"),
)

# The server matches routes in this order, so routes with literal segments must precede those with
# variable ones.
ROUTES: Final = (
    STATUS, OPENAPI, PROFILE, USER_ORIGINS, USER_INVITATIONS, PROFILE_CHANGE, TOKEN_LIST,
    TOKEN_CREATE, TOKEN_DELETE, TOKEN_DETAILS, SIGN_IN, ROLE_SIGN_IN, LOGIN_START, LOGIN_COLLECT,
    AUTHENTICATE, LICENSE_SHOW, LICENSE_CHANGE, ORIGIN_CHANGE, ORIGIN_DELETE, ORIGIN_TRANSFER,
    ORIGIN_DEPART, MEMBERS, USERS, USER_REMOVE, ROLE_SHOW, ROLE_CHANGE, GROUP_ROLE, GROUP_REMOVE,
    INVITE, INVITATIONS, INVITATION_ACCEPT, INVITATION_IGNORE, INVITATION_RESCIND, ORIGIN_CREATE,
    ORIGIN_SHOW, KEY_LIST, KEY_LATEST, KEY_UPLOAD, KEY_DOWNLOAD, SEARCH, LIST_ORIGIN, LIST_NAME,
    VERSIONS, LATEST, LIST_VERSION, LATEST_OF_VERSION, PACKAGE, UPLOAD, DOWNLOAD, UPDATE,
    PACKAGE_CHANNELS, EVIDENCE, EVIDENCE_UPLOAD, PIPELINE, RUNNING, RUNNING_REPORT, INVENTORY,
    CHANNEL_LIST,
    CHANNEL_CREATE, CHANNEL_DELETE, CHANNEL_STATE, CHANNEL_SIGN, CHANNEL_PKGS, CHANNEL_HEADS,
    PROMOTE_ALL, DEMOTE_ALL, CHANNEL_LIST_NAME, CHANNEL_LATEST, CHANNEL_LIST_VERSION,
    CHANNEL_LATEST_OF_VERSION, CHANNEL_PACKAGE, PROMOTE, DEMOTE, KEY_GENERATE, SECRET_KEY_LATEST,
    SECRET_KEY_UPLOAD, ENCRYPTION_KEY, SECRET_LIST, SECRET_ADD, SECRET_DELETE, INTEGRATION_LIST,
    INTEGRATION_NAMES, INTEGRATION_ADD, INTEGRATION_SHOW, INTEGRATION_DELETE, REGISTRY_CHECK,
    VISIBILITY, PACKAGE_DELETE, RDEPS, EVENTS, PUBLIC_BUILDER_EVENTS, RELEASE_NOTICE,
    RELEASE_NOTICE_REMOVE, PACKAGE_NOTICE, PACKAGE_NOTICE_REMOVE, NOTICES, CHANNEL_HISTORY,
    CHANNEL_REVERT, PRUNE, CHANNEL_RULES, CHANNEL_RULES_CHANGE, APPROVALS, SETTINGS_LIST,
    SETTINGS_SHOW, SETTINGS_CREATE, SETTINGS_UPDATE, SETTINGS_DELETE,
)  # fmt: skip

# These origin names collide with other routes. For example, the packages of an origin named
# `search` could not be listed.
TAKEN_ORIGINS: Final = frozenset({"channels", "origins", "pkgs", "search"})


def base_url(url: str) -> str:
    """Normalize a depot URL so that it ends with the API prefix and no trailing slash.

    A URL without a path gets `/v1`, and any other path is kept. Raise UsageError if it is not a
    valid HTTP or HTTPS URL.
    """
    try:
        parts = urlsplit(url)
        is_valid = (
            url.isprintable()
            and " " not in url
            and parts.scheme in ("http", "https")
            and bool(parts.hostname)
        )
    except ValueError:  # The IPv6 brackets are unbalanced.
        is_valid = False
    if not is_valid:
        raise UsageError(
            f"depot URL {url!r}",
            "is not an http or https URL",
            next="for example http://127.0.0.1:9636 or http://[::1]:9636",
        )
    if parts.query or parts.fragment or parts.username or parts.password:
        raise UsageError(
            f"depot at {parts.hostname}",
            "the URL must not contain a query, a fragment or credentials",
            next="set STEAD_TOKEN to pass a token",
        )
    return urlunsplit((parts.scheme, parts.netloc, prefix(parts.path), "", ""))


def prefix(path: str) -> str:
    """Normalize a path prefix to have one leading slash and no trailing slash.

    Return the default prefix if the path is empty.
    """
    trimmed = path.strip("/")
    return f"/{trimmed}" if trimmed else DEFAULT_PREFIX


# --- conversion between HTTP statuses and errors

# An account name has up to 100 characters and may be an email address.
ACCOUNT: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.@+-]{0,99}")
# Matches token scopes such as "read", "publish:acme" and "promote:acme/stable".
_SCOPE = re.compile(r"[a-z]+(:[a-z0-9_-]+(/[A-Za-z0-9_.-]+)?)?")


def token_command(account: str, scope: str) -> str:
    """Return the command that the depot's operator runs to create a token."""
    return f"on the depot's host: stead depot token create --account {account} --scope {scope}"


# The advice for an authentication error if the depot does not say which token is needed.
TOKEN_ADVICE: Final = (
    f"{token_command('NAME', 'publish:ORIGIN')}; then set STEAD_TOKEN to the new token"
)
_STATUS_BY_ERROR_CLASS: tuple[tuple[type[SteadError], int], ...] = (
    (UsageError, 400),
    (LimitError, 413),
    (InputError, 422),
    (TrustError, 422),
    (NotFoundError, 404),
    (ConflictError, 409),
    (UnavailableError, 503),
    (DeniedError, 403),
    (StorageError, 507),
)


def status_of(error: SteadError) -> int:
    """Return `error.data["status"]` if set, or else the HTTP status for the error's class."""
    explicit_status = error.data.get("status")
    if isinstance(explicit_status, int):
        return explicit_status
    return next(
        (
            status
            for error_class, status in _STATUS_BY_ERROR_CLASS
            if isinstance(error, error_class)
        ),
        500,
    )


_DENIED = (DeniedError, "the token does not permit this operation", TOKEN_ADVICE)
# Maps an HTTP status to the error class, the default cause and the advice.
_ERROR_BY_STATUS: Final[dict[int, tuple[type[SteadError], str, str]]] = {
    401: (DeniedError, "the depot requires a valid token", TOKEN_ADVICE),
    403: _DENIED,
    404: (NotFoundError, "not found in the depot", ""),
    407: _DENIED,
    409: (ConflictError, "already exists in the depot", ""),
    413: (LimitError, "is larger than the depot accepts", ""),
    424: (ConflictError, "has a circular dependency", ""),
    501: (InputError, "the depot does not support this target", ""),
    507: (StorageError, "the depot's disk is full", ""),
}


def error_of(status: int, thing: str, text: str = "") -> SteadError:
    """Build the client-side error for an HTTP status of 400 or higher.

    `thing` names the request in the error. `text` is the depot's own message, if it sent one.
    """
    error_class: type[SteadError]
    error_code = ""
    # The depot has diagnosed the fault, which will persist until the operator fixes it.
    if status == 500 and text:
        error_class = StorageError
        cause = text
        advice = "contact the depot's operator"
    elif status in _ERROR_BY_STATUS:
        error_class, cause, advice = _ERROR_BY_STATUS[status]
    elif status < 500 and classify_status(status) is Recovery.TRANSIENT:  # For example, 429.
        error_class = UnavailableError
        cause = "the depot, or a proxy in front of it, is overloaded"
        advice = "try again later"
    elif status >= 500:
        error_class = UnavailableError
        cause = f"the depot returned HTTP {status}"
        advice = "try again later"
    else:
        error_class = FormatError
        cause = f"the depot rejected the request with status {status}"
        advice = ""
        error_code = "" if text else ErrorCode.REJECTED_WITHOUT_REASON
    # The recovery class tells callers whether and how soon a retry can succeed.
    recovery = Recovery.NEEDS_OPERATOR if error_class is StorageError else classify_status(status)
    return error_class(
        thing, text or cause, next=advice, error_code=error_code, status=status, recovery=recovery
    )


def proxy_said(status: int, server: str) -> tuple[str, str]:
    """Return the cause and advice for an error status that typically comes from a proxy.

    Both strings are empty for any other status. `server` is the response's Server header, for
    example `nginx/1.27`.
    """
    proxy = (
        f"a proxy in front of the depot ({server})" if server else "a proxy in front of the depot"
    )
    match status:
        case 407:
            return (
                "the proxy in STEAD_PROXY requires a password",
                "STEAD_PROXY=http://USER:PASSWORD@HOST:PORT",
            )
        case 413:
            return (
                f"exceeds the size limit of {proxy} or of the depot",
                "raise the proxy's limit (nginx: client_max_body_size 0)",
            )
        case 502:
            return (
                f"{proxy} cannot reach the depot",
                "check that the depot is running and that the proxy's upstream address is correct",
            )
        case 504:
            return (
                f"{proxy} timed out waiting for the depot",
                "raise the proxy's timeout (nginx: proxy_read_timeout 300s)",
            )
        case _:
            return "", ""


def problem(error: SteadError) -> dict[str, Any]:
    """Build the `application/problem+json` response body (RFC 9457) for an error."""
    document: dict[str, Any] = {
        "type": "about:blank",
        "title": type(error).__name__,
        "status": status_of(error),
        "detail": f"{error.thing}: {error.cause}",
        "error_code": error.error_code,
    }
    if error.next:
        document["next"] = error.next
    extensions = {name: error.data[name] for name in ("needs", "approval") if error.data.get(name)}
    return document | extensions


def problem_text(body: Mapping[str, Any]) -> str:
    """Return the `detail` of a problem document, or an empty string if there is none."""
    detail = body.get("detail")
    return detail if isinstance(detail, str) else ""


def approval(body: Mapping[str, Any]) -> dict[str, int] | None:
    """Return the `approved` and `needed` approval counts from a problem document.

    Return None unless the depot counted the request as an approval.
    """
    counts = body.get("approval")
    if not isinstance(counts, dict) or not all(
        type(counts.get(name)) is int for name in ("approved", "needed")
    ):
        return None
    return {name: counts[name] for name in ("approved", "needed")}


def needed_token(body: Mapping[str, Any]) -> str:
    """Return a command that grants the permissions that a problem document asks for.

    Return an empty string if there is no such command. Only validated names are taken from the
    document, so a depot cannot insert arbitrary text into the command.

    The document's `needs` object has the `account` and `scope` of a sufficient token. If a role is
    missing, it also names the `origin`, the `member` and the required `role`. `has` is then the
    member's current role, and `invited` is the role in a pending invitation, or "enough" if that
    role is sufficient.
    """
    needs = body.get("needs")
    if not isinstance(needs, dict):
        return ""
    texts = {name: value for name, value in needs.items() if isinstance(value, str)}
    account = texts.get("account", "")
    scope = texts.get("scope", "")
    if not (ACCOUNT.fullmatch(account) and _SCOPE.fullmatch(scope)):
        return ""
    origin = texts.get("origin", "")
    member = texts.get("member", "")
    role = texts.get("role", "")
    if (
        ORIGIN.fullmatch(origin)
        and ACCOUNT.fullmatch(member)
        and re.fullmatch(r"[a-z_]{1,20}", role)
    ):
        return _suggest_role(origin, member, role, texts, token_command(account, scope))
    return token_command(account, scope)


def _suggest_role(
    origin: str, member: str, role: str, needs: Mapping[str, str], token_advice: str
) -> str:
    """Return the advice for an account that lacks a role. See `needed_token` for `needs`."""
    if needs.get("invited") == "enough":
        return f"stead origin accept {origin}"
    is_invited = "invited" in needs
    is_member = "has" in needs
    # The depot would reject a new invitation for a member or an already invited account.
    if is_member or is_invited:
        command = f"stead origin role {origin} {member} {role}"
    else:
        command = f"stead origin invite {origin} {member} --role {role} --join"
    accept_step = f"stead origin accept {origin}; then " if is_invited else ""
    return f"{accept_step}ask an administrator of {origin} to run: {command}; or {token_advice}"


# --- headers

# Captures "x86_64-linux" in "stead/1.0 (x86_64-linux; linux)".
_USER_AGENT_TARGET = re.compile(r"\((?P<target>\w+-\w+(?:-\w+)?);")


def user_agent(version: str, target: str, kernel: str) -> str:
    """Return a Stead client's User-Agent header, from which the depot reads the target."""
    return f"stead/{version} ({target}; {kernel})"


def version_of_user_agent(agent: str) -> str:
    """Return the version in a Stead client's User-Agent, or "" for any other client."""
    name, _, version = agent.partition(" ")[0].partition("/")
    return version if name == "stead" else ""


def target_of_user_agent(agent: str) -> str | None:
    """Extract the target from a User-Agent of the form `name/version (target; kernel)`.

    Return None if there is no target. The result is not validated.
    """
    match = _USER_AGENT_TARGET.search(agent)
    return match["target"] if match else None


def etag(checksum: str) -> str:
    """Return a strong ETag for content with the given checksum."""
    return f'"{checksum}"'


# --- bodies


@lru_cache(maxsize=256)
def timestamp(at_us: int) -> str:
    """Format microseconds since the Unix epoch as an ISO 8601 time in UTC.

    The result always includes microseconds. It omits the time zone, which Habitat's client cannot
    parse.
    """
    return (
        datetime.fromtimestamp(at_us // 1_000_000, UTC).strftime("%Y-%m-%dT%H:%M:%S")
        + f".{at_us % 1_000_000:06d}"
    )


def page(data: Sequence[Any], *, start: int, total: int) -> dict[str, Any]:
    """Build the response body for one page of a listing.

    `range_end` is the index of the last row, or `total` if the page is empty.
    """
    end = start + len(data) - 1 if data else total
    return {"range_start": start, "range_end": end, "total_count": total, "data": list(data)}


def page_status(body: Mapping[str, Any]) -> int:
    """Return status 206 if more pages follow, and 200 otherwise."""
    return 206 if body["total_count"] > body["range_end"] + 1 else 200


def next_start(body: Mapping[str, Any]) -> int | None:
    """Return the start index of the next page, or None if this page is empty or the last."""
    if not body.get("data") or page_status(body) == 200:
        return None
    return int(body["range_end"]) + 1
