"""Routing, authentication, error handling and logging for the depot's HTTP server.

An invalid token gets a 401 response on every path. An unknown path gets 404, and an unsupported
method gets 405. Compressed bodies and HTTP/0.9 are rejected. The request log records the method,
path, status, duration, account and client address.

The handlers are in modules such as origins.py, packages.py, channel_routes.py and downloads.py. The
server process is started by depot/cli/server.py.
"""

from __future__ import annotations

import asyncio
import logging
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

from aiohttp import http_parser, web
from msgspec.structs import replace

from depot import openapi, routes
from depot.address import format_peer_address
from depot.channels import UNSTABLE
from depot.routes import Route
from depot.server import access, evidence
from depot.server.access import StoredToken
from depot.server.accounts_and_login import (
    invitation_routes,
    member_routes,
    openid_routes,
    profile_routes,
    session_cookie,
    session_routes,
)
from depot.server.accounts_and_login.sign_in import AUTHENTICATOR, get_client_address
from depot.server.api import channel_routes, channel_state_routes, origins, packages
from depot.server.connections.descriptors import get_descriptor_limit
from depot.server.connections.listener import listen
from depot.server.connections.refused_connections import RefusedConnections
from depot.server.connections.traffic import Traffic
from depot.server.database.trust_records import has_unindexed_states, index_states
from depot.server.delivery import downloads
from depot.server.delivery.patches import PatchCache
from depot.server.delivery.updates import PATCHES, download_patch
from depot.server.lifecycle import (
    approval,
    components,
    deletion,
    dependants,
    events,
    history,
    notices,
    pipeline,
    retention,
    running,
    settings,
)
from depot.server.lifecycle.collection import run_garbage_collector
from depot.server.log import log
from depot.server.metrics import REQUEST_COUNTS, RequestCounts, report_readiness, serve_metrics
from depot.server.request import (
    LARGE_BODY_SEMAPHORE,
    DepotServer,
    RequestContext,
    UpstreamQuery,
)
from depot.server.responses import empty_response, error_response, json_response
from depot.server.secrets import secret_routes
from depot.server.storage.disk_space import build_no_space_error
from depot.server.storage.failure import build_log_fields, sanitize_error
from depot.server.store import now_us
from depot.server.web import account, actions, comparison, members, pages
from depot.server.web.descriptions import DESCRIPTIONS, DescriptionIndex
from steadlib import limits
from steadlib.errors import (
    DeniedError,
    ErrorCode,
    NotFoundError,
    SteadError,
    UnavailableError,
    UsageError,
)
from steadlib.files import is_out_of_space
from steadlib.server.connection import HttpConnection
from steadlib.server.connection_slots import ConnectionSlots
from steadlib.server.idle_connections import closing_idle_connections
from steadlib.server.listener import Listener, ProtocolFactory
from steadlib.server.tls import ReloadingTls
from steadlib.version import is_too_old
from steadlib.version_check import build_too_old_error
from steadlib.web.same_site import check_same_site

# The minimum interval between updates of a token's last-used time, as each costs a commit.
TOKEN_TOUCH_INTERVAL_S: Final = 60.0
# The time allowed for closing connections after the shutdown grace period.
CLOSE_TIMEOUT_S: Final = 1.0
type Handler = Callable[[RequestContext], Awaitable[web.StreamResponse]]


async def show_openapi(context: RequestContext) -> web.Response:
    """Return the OpenAPI description of this API."""
    return json_response(openapi.build_document(context.depot.prefix, summarize_routes()))


def summarize_routes() -> dict[Route, str]:
    """Return the first docstring line of each route's handler."""
    return {
        route: (handler.__doc__ or "").partition("\n")[0].strip()
        for route, handler in HANDLERS.items()
    }


# The first line of each handler's docstring is its description in the API reference.
HANDLERS: Final[dict[Route, Handler]] = {
    routes.STATUS: origins.get_status,
    routes.OPENAPI: show_openapi,
    **profile_routes.HANDLERS,
    **session_routes.HANDLERS,
    routes.USER_ORIGINS: origins.list_user_origins,
    **member_routes.HANDLERS,
    **invitation_routes.HANDLERS,
    routes.ORIGIN_CREATE: origins.create_origin,
    routes.ORIGIN_SHOW: origins.get_origin,
    routes.ORIGIN_CHANGE: origins.update_origin,
    routes.ORIGIN_DELETE: origins.delete_origin,
    routes.KEY_LIST: origins.list_keys,
    routes.KEY_LATEST: origins.download_latest_key,
    routes.KEY_UPLOAD: origins.upload_key,
    routes.KEY_DOWNLOAD: origins.download_key,
    routes.SEARCH: packages.search,
    routes.LIST_ORIGIN: packages.list_packages,
    routes.LIST_NAME: packages.list_packages,
    routes.VERSIONS: packages.list_versions,
    routes.LATEST: packages.get_latest_release,
    routes.LIST_VERSION: packages.list_packages,
    routes.LATEST_OF_VERSION: packages.get_latest_release,
    routes.PACKAGE: packages.get_release,
    routes.UPLOAD: packages.upload,
    routes.DOWNLOAD: downloads.download,
    routes.UPDATE: download_patch,
    routes.PACKAGE_CHANNELS: packages.list_release_channels,
    routes.EVIDENCE: evidence.get_attestations,
    routes.EVIDENCE_UPLOAD: evidence.upload_attestations,
    routes.PIPELINE: pipeline.show_pipeline,
    routes.RUNNING: running.show_usage,
    routes.INVENTORY: components.show_inventory,
    routes.RUNNING_REPORT: running.submit_report,
    routes.CHANNEL_LIST: channel_routes.list_channels,
    routes.CHANNEL_CREATE: channel_routes.create_channel,
    routes.CHANNEL_DELETE: channel_routes.delete_channel,
    routes.CHANNEL_STATE: channel_state_routes.get_state,
    routes.CHANNEL_SIGN: channel_state_routes.upload_state,
    routes.CHANNEL_PKGS: channel_routes.list_packages,
    routes.CHANNEL_HEADS: channel_routes.list_latest_releases,
    routes.PROMOTE_ALL: channel_routes.promote_all,
    routes.DEMOTE_ALL: channel_routes.demote_all,
    routes.CHANNEL_LIST_NAME: channel_routes.list_packages,
    routes.CHANNEL_LATEST: channel_routes.get_latest_release,
    routes.CHANNEL_LIST_VERSION: channel_routes.list_packages,
    routes.CHANNEL_LATEST_OF_VERSION: channel_routes.get_latest_release,
    routes.CHANNEL_PACKAGE: channel_routes.get_release,
    routes.PROMOTE: channel_routes.promote,
    routes.DEMOTE: channel_routes.demote,
    routes.KEY_GENERATE: secret_routes.generate_key,
    routes.SECRET_KEY_LATEST: secret_routes.download_secret_key,
    routes.SECRET_KEY_UPLOAD: secret_routes.upload_secret_key,
    routes.ENCRYPTION_KEY: secret_routes.download_encryption_key,
    routes.SECRET_LIST: secret_routes.list_secrets,
    routes.SECRET_ADD: secret_routes.add_secret,
    routes.SECRET_DELETE: secret_routes.delete_secret,
    routes.INTEGRATION_LIST: secret_routes.list_integrations,
    routes.INTEGRATION_NAMES: secret_routes.list_integration_names,
    routes.INTEGRATION_ADD: secret_routes.add_integration,
    routes.INTEGRATION_SHOW: secret_routes.show_integration,
    routes.INTEGRATION_DELETE: secret_routes.delete_integration,
    routes.REGISTRY_CHECK: secret_routes.reject_registry_check,
    routes.VISIBILITY: settings.update_release_visibility,
    routes.PACKAGE_DELETE: deletion.delete_release,
    routes.RDEPS: dependants.list_reverse_dependencies,
    routes.RELEASE_NOTICE: notices.set_notice,
    routes.RELEASE_NOTICE_REMOVE: notices.remove_notice,
    routes.PACKAGE_NOTICE: notices.set_notice,
    routes.PACKAGE_NOTICE_REMOVE: notices.remove_notice,
    routes.NOTICES: notices.show_notices,
    routes.PRUNE: retention.prune,
    routes.CHANNEL_RULES: approval.show_rules,
    routes.CHANNEL_RULES_CHANGE: approval.update_rules,
    routes.APPROVALS: approval.list_pending_approvals,
    routes.CHANNEL_HISTORY: history.show_history,
    routes.CHANNEL_REVERT: history.revert_channel,
    routes.EVENTS: events.show_events,
    routes.PUBLIC_BUILDER_EVENTS: events.reject_public_builder_events,
    routes.SETTINGS_LIST: settings.list_origin_settings,
    routes.SETTINGS_SHOW: settings.show_settings,
    routes.SETTINGS_CREATE: settings.create_settings,
    routes.SETTINGS_UPDATE: settings.update_settings,
    routes.SETTINGS_DELETE: settings.delete_settings,
}
# The routes for which a mirror first syncs the requested item from its upstream depot.
MIRRORED_ROUTES: Final = frozenset({
    routes.ORIGIN_SHOW, routes.KEY_LIST, routes.KEY_LATEST, routes.KEY_DOWNLOAD, routes.LATEST,
    routes.LATEST_OF_VERSION, routes.CHANNEL_LATEST, routes.CHANNEL_LATEST_OF_VERSION,
    routes.PACKAGE, routes.DOWNLOAD, routes.PACKAGE_CHANNELS, routes.CHANNEL_PACKAGE,
    routes.CHANNEL_STATE, routes.NOTICES,
})  # fmt: skip
# The GET routes that also accept HEAD requests.
HEAD_ROUTES: Final = (routes.STATUS, routes.DOWNLOAD)

TOKEN: Final = web.RequestKey("token", StoredToken)  # Not set for anonymous requests.
TRAFFIC: Final = web.AppKey("traffic", Traffic)
DEPOT: Final = web.AppKey("depot", DepotServer)


def create_application(depot: DepotServer) -> web.Application:
    """Create the aiohttp application for a depot."""
    app = web.Application(
        middlewares=[_track_request, _handle_errors, _authenticate],
        client_max_size=limits.REQUEST_TEXT_MAX,
    )
    app[downloads.VERIFIED_BLOBS] = downloads.VerifiedBlobs(asyncio.get_running_loop().time)
    app[PATCHES] = PatchCache(depot.store.directory, depot.store.blobs)
    app[evidence.ATTESTATION_FILES] = evidence.AttestationFiles(depot.store.blobs)
    app[TRAFFIC] = Traffic()
    app[LARGE_BODY_SEMAPHORE] = asyncio.Semaphore(limits.CONCURRENT_LARGE_BODIES_MAX)
    app[DEPOT] = depot
    depot.store.watch_changes()
    # The index is wrapped in a list so that it can be replaced after the application is frozen.
    app[DESCRIPTIONS] = [DescriptionIndex({})]
    session_routes.set_up_app(app)
    app[REQUEST_COUNTS] = RequestCounts(RefusedConnections(asyncio.get_running_loop().time, log))
    app.on_response_prepare.append(_on_response_prepare)
    for resource in _build_resources(routes.ROUTES, depot.prefix, depot.upstream is not None):
        app.router.register_resource(resource)
    return app


@cache
def _build_resources(
    api_routes: tuple[Route, ...], prefix: str, is_mirror: bool
) -> tuple[web.AbstractResource, ...]:
    """Build the router resources for the API and the web pages.

    The result is shared by all depots in the process, because compiling the path patterns is the
    slowest part of creating an application.
    """
    router = web.UrlDispatcher()
    for route in api_routes:
        api_handler = HANDLERS[route]
        if is_mirror and route in MIRRORED_ROUTES:
            api_handler = _sync_upstream_before(api_handler)
        handler = _adapt_handler(api_handler)
        methods = (route.method, "HEAD") if route in HEAD_ROUTES else (route.method,)
        for method in methods:
            router.add_route(
                method, prefix + route.pattern, handler, expect_handler=_check_expect_header
            )
    for pattern, probe in {"/metrics": serve_metrics, "/ready": report_readiness}.items():
        router.add_get(pages.get_page_prefix(prefix) + pattern, _adapt_handler(probe))
    for pattern, page in (pages.PAGES | comparison.PAGES).items():
        router.add_get(
            pages.get_page_prefix(prefix) + pattern,
            _adapt_handler(pages.load_templates_before(page)),
        )
    form_pages = (
        session_routes.PAGES
        | openid_routes.PAGES
        | actions.ACTIONS
        | members.ACTIONS
        | account.ACTIONS
    )
    for (method, pattern), page in form_pages.items():
        router.add_route(method, pages.get_page_prefix(prefix) + pattern, _adapt_handler(page))
    return tuple(router.resources())


def _adapt_handler(handler: Handler) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
    """Convert a handler that takes a RequestContext into an aiohttp handler."""

    async def wrapper(request: web.Request) -> web.StreamResponse:
        return await handler(RequestContext(request, request.app[DEPOT], request.get(TOKEN)))

    return wrapper


def _sync_upstream_before(handler: Handler) -> Handler:
    """Wrap a handler so that it first syncs the requested item from the upstream depot."""

    async def wrapper(context: RequestContext) -> web.StreamResponse:
        upstream = context.depot.upstream
        match_info = context.request.match_info
        assert upstream is not None, "only a mirror wraps its handlers"
        upstream_query = UpstreamQuery(
            origin=match_info["origin"],
            ident=context.ident() if "name" in match_info else None,
            channel=match_info.get("channel", UNSTABLE),
            target=context.target(),
            accepts_stead_format=context.accepts_stead_format,
            known_ident=context.request.query.get("known", ""),
            wait_s=context.wait_s(),
        )
        has_waited = await upstream.sync(upstream_query)
        return await handler(replace(context, has_waited_upstream=has_waited))

    return wrapper


@web.middleware
async def _authenticate(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Authenticate before dispatching, so an invalid token gets 401 even on unknown paths."""
    depot = request.app[DEPOT]
    token = await _authenticate_request(depot, request)
    if token is not None:
        request[TOKEN] = token
    elif depot.is_private and not _is_health_check(depot, request):
        raise DeniedError(
            "access denied",
            "this depot is private, and the request has no token",
            next="set STEAD_TOKEN; for the depot of a fleet, run the command beside its fleet file",
            status=401,
        )
    return await handler(request)


def _is_health_check(depot: DepotServer, request: web.Request) -> bool:
    readiness_path = f"{pages.get_page_prefix(depot.prefix)}/ready"
    return request.path in (depot.prefix + routes.STATUS.pattern, readiness_path)


async def _authenticate_request(depot: DepotServer, request: web.Request) -> StoredToken | None:
    """Return the request's token, or None if the request is anonymous.

    Raise DeniedError (401) if a bearer token is malformed, unknown, expired or revoked.
    """
    header = request.headers.get("Authorization")
    cookie = None
    # A session cookie is accepted only for web pages, never for the API.
    if header is None and not request.path.startswith(f"{depot.prefix}/"):
        cookie = session_cookie.read_token(request)
    if header is None and cookie is None:
        return None
    presented_token = access.parse_bearer_token(header) if header is not None else cookie
    now = now_us()
    stored_token = None
    if presented_token is not None:
        public_id = presented_token.public_id
        token_record = await depot.store.read_inline(lambda reader: reader.get_token(public_id))
        stored_token = access.verify_token(presented_token, token_record, now)
    if stored_token is None and cookie is not None:  # The browser session is no longer valid.
        return None
    if stored_token is None:
        error = DeniedError(
            "access denied",
            "the token is unknown, expired or revoked",
            next="stead depot token list",
            status=401,
        )
        raise request.app[AUTHENTICATOR].record_invalid_token(get_client_address(request), error)
    if cookie is not None:
        check_same_site(request.method, request.headers, request.host)
    await _record_token_use(depot, stored_token, now)
    return stored_token


async def _record_token_use(depot: DepotServer, token: StoredToken, used_us: int) -> None:
    """Update the token's last-used time, unless it was updated recently."""
    if used_us - (token.last_used_us or 0) > TOKEN_TOUCH_INTERVAL_S * 1e6:
        with suppress(SteadError):  # Reads must keep working when the disk is full.
            await depot.store.write(
                lambda writer: writer.record_token_use(token.public_id), by=token.account
            )


@web.middleware
async def _track_request(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    with request.app[TRAFFIC].track_request(request.protocol):
        return await handler(request)


@web.middleware
async def _handle_errors(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Convert exceptions to responses, and log write requests and server errors."""
    loop = asyncio.get_running_loop()
    started = loop.time()
    error_fields = dict[str, object]()
    try:
        _reject_unsupported(request)
        response = await handler(request)
    except SteadError as error:
        response = _build_error_response(request, error)
        error_fields = build_log_fields(error)
    except web.HTTPException as error:
        response = _build_error_response(request, _convert_http_exception(request, error))
    except ConnectionError, TimeoutError:
        log(
            "request.lost",
            method=request.method,
            path=request.path[: limits.LOGGED_PATH_MAX],
            account=_get_account_name(request),
        )
        raise
    except Exception as error:  # noqa: BLE001  a bug in one request must not stop the server
        log(
            "request.bug",
            method=request.method,
            path=request.path[: limits.LOGGED_PATH_MAX],
            error=repr(error),
            trace=traceback.format_exc(),
        )
        if isinstance(error, OSError) and is_out_of_space(error):
            response = _build_error_response(request, build_no_space_error(Path(), error))
        else:
            response = empty_response(500)
    seconds = loop.time() - started
    request.app[REQUEST_COUNTS].add(request.method, response.status, seconds)
    if request.method not in ("GET", "HEAD") or response.status >= 500:
        log(
            "request",
            method=request.method,
            path=request.path[: limits.LOGGED_PATH_MAX],
            status=response.status,
            ms=round(seconds * 1000, 1),
            account=_get_account_name(request),
            remote=format_peer_address(request.remote),
            **error_fields,
        )
    return response


def _convert_http_exception(request: web.Request, error: web.HTTPException) -> SteadError:
    path = request.path[: limits.LOGGED_PATH_MAX]
    if isinstance(error, web.HTTPMethodNotAllowed):
        allowed = ", ".join(sorted(error.allowed_methods))
        return UsageError(
            path, f"does not support {request.method}, only {allowed}", status=405, allow=allowed
        )
    if error.status == 404:
        return NotFoundError(path, "does not exist", error_code=ErrorCode.UNKNOWN_ROUTE)
    return UsageError("this request", error.reason.lower(), status=error.status)


def _get_account_name(request: web.Request) -> str | None:
    token = request.get(TOKEN)
    return None if token is None else token.account


def _reject_unsupported(request: web.Request) -> None:
    """Reject HTTP/0.9, compressed bodies, and clients whose Stead is too old."""
    if is_too_old(version := routes.version_of_user_agent(request.headers.get("User-Agent", ""))):
        error = build_too_old_error("this client", version)
        # Such a client would take the status 409 for an upload that has already succeeded.
        raise UsageError("this request", f"is refused: {error}", next=error.next, status=426)
    if request.version < (1, 0):
        raise UsageError("this request", "uses HTTP/0.9, which is not supported")
    if request.headers.get("Content-Encoding", "identity").lower() != "identity":
        raise UsageError(
            "this request", "has a compressed body, which is not supported", status=415
        )


def _build_error_response(request: web.Request, error: SteadError) -> web.Response:
    error = sanitize_error(error)
    if "text/html" in request.headers.get("Accept", ""):
        return pages.error_page(
            RequestContext(request, request.app[DEPOT], request.get(TOKEN)), error
        )
    response = error_response(
        error, as_problem_document=routes.PROBLEM_JSON in request.headers.get("Accept", "")
    )
    if isinstance(error, UnavailableError) and response.status == 408:
        response.force_close()
    return response


async def _check_expect_header(request: web.Request) -> None:
    """Reject any `Expect` header other than `100-continue`.

    The `100 Continue` response is sent later, by `RequestContext.stream_body`.
    """
    if request.headers.get("Expect", "").lower() != "100-continue":
        raise web.HTTPExpectationFailed


async def _on_response_prepare(request: web.Request, response: web.StreamResponse) -> None:
    """Add default headers just before a response is sent."""
    response.headers["Server"] = "stead"
    # Listings can change at any time, so clients must not cache them.
    api_prefix = f"{request.app[DEPOT].prefix}/"
    if "Authorization" in request.headers or request.path.startswith(api_prefix):
        response.headers.setdefault("Cache-Control", routes.NO_CACHE)


@asynccontextmanager
async def run_server(
    depot: DepotServer, *, host: str, port: int, tls: ReloadingTls | None = None
) -> AsyncIterator[int]:
    """Run the server for the duration of the context, and yield its port.

    The server uses TLS if `tls` is given. On exit, active requests have SHUTDOWN_S seconds to
    finish. Raise UnavailableError if the server cannot listen on the address.
    """
    if http_parser.HttpRequestParser is http_parser.HttpRequestParserPy:
        raise UsageError(
            "AIOHTTP_NO_EXTENSIONS",
            "the server needs aiohttp's compiled HTTP parser",
            next="unset the variable and reinstall aiohttp",
        )
    # Index the revoked keys of channel states that an older Stead release stored. This step is
    # optional, and the depot must start even when the disk is full.
    with suppress(SteadError):
        if await depot.store.read(has_unindexed_states):
            await depot.store.write(index_states, by="")  # No account is responsible for this.
    app = create_application(depot)
    runner = web.AppRunner(app, shutdown_timeout=CLOSE_TIMEOUT_S, handle_signals=False)
    await runner.setup()
    server = runner.server
    assert server is not None, "made by setup"
    try:
        sockets = await listen(host, port)
        make_connection = _build_connection_factory(server)

        async def connect() -> ProtocolFactory:
            return make_connection

        # Connections may use half of the file descriptors, which leaves the rest for files.
        connection_slots = ConnectionSlots(get_descriptor_limit() // 2)
        listener = Listener(
            sockets,
            connect,
            connection_slots,
            app[REQUEST_COUNTS].refused_connections.add,
            tls.get_context if tls else None,
        )
        with closing_idle_connections(server, connection_slots.capacity):
            try:
                async with run_garbage_collector(depot.store):
                    _address, bound_port, *_ = sockets[0].getsockname()
                    yield int(bound_port)
            finally:
                await listener.close()
                depot.store.channel_watch.close()
            # Wait for active requests here, because aiohttp's shutdown aborts uploads immediately.
            with suppress(TimeoutError):
                async with asyncio.timeout(limits.SHUTDOWN_S):
                    await app[TRAFFIC].idle.wait()
    finally:
        await runner.cleanup()


def _build_connection_factory(server: web.Server) -> ProtocolFactory:
    options: dict[str, Any] = {
        "logger": _get_http_logger(),
        "keepalive_timeout": limits.KEEPALIVE_S,
        "lingering_time": limits.REFUSED_BODY_S,
    }
    loop = asyncio.get_running_loop()
    return partial(HttpConnection, server, loop=loop, **options)


def _get_http_logger() -> logging.Logger:
    logger = logging.getLogger("depot.http")
    logger.addFilter(_redirect_log_record)  # Adding the same filter twice has no effect.
    return logger


def _redirect_log_record(record: logging.LogRecord) -> bool:
    """Redirect aiohttp's warnings to the depot's log, without tracebacks or request data.

    Most of these warnings are about malformed requests.
    """
    if record.levelno >= logging.WARNING:
        cause = record.exc_info[1] if record.exc_info else None
        log(
            "http",
            message=record.getMessage()[: limits.LOGGED_PATH_MAX],
            cause=type(cause).__name__ if cause else None,
        )
    return False
