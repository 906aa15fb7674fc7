"""The `stead depot serve` command.

By default, the server stores its data in `<root>/depot` and listens on 127.0.0.1:9636. Once it is
ready, it prints `listening on URL` to stderr. With `--json`, it also prints `{"url": …}` to stdout.
On SIGTERM or SIGINT, it finishes the requests in progress and exits.
"""

from __future__ import annotations

import asyncio
import math
import os
import signal
import sys
import time
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Final

import click

from depot import routes
from depot.address import build_local_url, parse_listen_address
from depot.cli.local_depot import ADMIN_RETRY_S, data_option, locate_storage, resolve_data_directory
from depot.routes import DEFAULT_PORT, DEFAULT_PREFIX
from depot.server.admin_socket import is_server_running, serve_admin_socket
from depot.server.app import run_server
from depot.server.connections.descriptors import raise_descriptor_limit
from depot.server.delivery.direct_downloads import grant_group_access
from depot.server.log import log, write_line
from depot.server.mirror.upstream import Upstream
from depot.server.openid.provider import OpenIdProvider, create_provider
from depot.server.publish import UploadReceiver
from depot.server.request import DepotServer
from depot.server.storage.disk_space import is_no_space
from depot.server.storage.failure import build_log_fields
from depot.server.storage.locations import StorageLocations
from depot.server.store import Store, open_store
from steadlib import limits
from steadlib.cli import declare
from steadlib.cli.console import show_json
from steadlib.cli.options import json_option, root_option
from steadlib.errors import ConflictError, SteadError, StorageError, UnavailableError, UsageError
from steadlib.http.loopback import is_loopback, is_wildcard
from steadlib.limits import GIB
from steadlib.server.tls import ReloadingTls, TlsFiles

# The default for --max-upload. The largest known packages (toolchains and models) are about 5 GiB.
UPLOAD_MAX: Final = 8 * GIB


# The interval between checks for free space when the disk is full at startup.
DISK_FULL_RETRY_S: Final = 2.0

PEM_FILE: Final = click.Path(path_type=Path)


@declare.command(
    "depot serve", "Serve packages over HTTP", needs_linux=True, synonyms="start run up"
)
@root_option
@data_option
@click.option(
    "--listen",
    metavar="HOST[:PORT]",
    default="127.0.0.1",
    show_default=True,
    help="Address to listen on. Use `[::]` for all IPv4 and IPv6 addresses.",
)
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    help=f"Port to listen on; 0 selects a free port.  [default: {DEFAULT_PORT}]",
)
@click.option(
    "--catalog",
    metavar="URL",
    help="PostgreSQL database for the catalog [default: STEAD_DEPOT_CATALOG].",
)
@click.option(
    "--blobs",
    metavar="URL",
    help=(
        "S3-compatible object store for the packages, as s3://BUCKET/PREFIX [default: "
        "STEAD_DEPOT_BLOBS]."
    ),
)
@click.option(
    "--direct-downloads",
    is_flag=True,
    help=(
        "Offload package downloads to the object store or to nginx. "
        "See docs/reference/depot-server.md."
    ),
)
@click.option(
    "--private",
    is_flag=True,
    help="Refuse all requests without a token, except for health checks.",
)
@click.option(
    "--prefix", default=DEFAULT_PREFIX, show_default=True, help="Prefix of all URL paths."
)
@click.option(
    "--max-upload",
    type=click.IntRange(min=1),
    default=UPLOAD_MAX,
    help="Maximum artifact size in bytes.  [default: 8 GiB]",
)
@click.option(
    "--tls-cert",
    type=PEM_FILE,
    metavar="FILE",
    help="Serve over TLS with this certificate chain. The file is reloaded when it is renewed.",
)
@click.option(
    "--tls-key", type=PEM_FILE, metavar="FILE", help="Private key of the TLS certificate."
)
@click.option(
    "--upstream",
    metavar="URL",
    help=(
        "Upstream depot to fetch packages from on demand. Set STEAD_UPSTREAM_TOKEN to its access "
        "token."
    ),
)
@click.option(
    "--openid-issuer",
    metavar="URL",
    help="Issuer URL of an OpenID Connect provider for user sign-in.",
)
@click.option(
    "--openid-client",
    metavar="NAME",
    default="stead",
    show_default=True,
    help=(
        "Client ID of this depot at the OpenID provider. Set STEAD_OPENID_SECRET to the client "
        "secret."
    ),
)
@click.option(
    "--openid-groups",
    metavar="CLAIM",
    default="groups",
    show_default=True,
    help="Claim that lists a user's groups.",
)
@click.option(
    "--openid-domain",
    metavar="DOMAIN",
    default="",
    help="Allow only users with an email address in DOMAIN to sign in.",
)
@json_option
def serve(
    root: str | None,
    data: str | None,
    listen: str,
    port: int | None,
    catalog: str | None,
    blobs: str | None,
    direct_downloads: bool,
    prefix: str,
    max_upload: int,
    tls_cert: Path | None,
    tls_key: Path | None,
    upstream: str | None,
    openid_issuer: str | None,
    openid_client: str,
    openid_domain: str,
    as_json: bool,
    openid_groups: str = "groups",
    private: bool = False,
) -> int:
    """Serve packages over HTTP.

    No configuration or database server is required. By default, the data is stored in ROOT/depot.
    """
    directory = resolve_data_directory(root, data)
    host, listen_port = parse_listen_address(listen, port)
    if (tls_cert is None) != (tls_key is None):
        raise UsageError(
            "--tls-cert and --tls-key",
            "must be used together",
            next="pass both options, or neither",
        )
    locations = locate_storage(directory, catalog, blobs)
    openid = (openid_issuer, openid_client, openid_domain, openid_groups) if openid_issuer else None
    return asyncio.run(
        _serve(
            directory,
            locations,
            host,
            listen_port,
            routes.prefix(prefix),
            max_upload,
            tls=(tls_cert, tls_key) if tls_cert and tls_key else None,
            upstream=upstream,
            openid=openid,
            direct_downloads=direct_downloads,
            is_private=private,
            as_json=as_json,
        )
    )


async def _serve(
    directory: Path,
    locations: StorageLocations,
    host: str,
    port: int,
    prefix: str,
    max_upload: int,
    tls: tuple[Path, Path] | None,
    upstream: str | None,
    openid: tuple[str, str, str, str] | None,
    *,
    direct_downloads: bool,
    is_private: bool,
    as_json: bool,
) -> int:
    """Run the server until SIGTERM or SIGINT, and return the exit code."""
    raise_descriptor_limit()
    served_tls = _load_tls(*tls) if tls else None
    openid_provider = _create_openid_provider(*openid) if openid else None
    stop = asyncio.Event()
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signal_number, stop.set)
    store = await _open_store_with_retry(directory, locations, stop)
    if store is None:
        return 0
    try:
        _print_startup_warnings(
            directory,
            host,
            tls=tls is not None,
            has_no_tokens=not await store.read(lambda reader: reader.list_tokens()),
        )
        await _check_storage(store)
        upload_receiver = UploadReceiver(store, max_upload)
        upstream_depot = (
            Upstream(upstream, os.environ.get("STEAD_UPSTREAM_TOKEN"), store, upload_receiver)
            if upstream
            else None
        )
        # Without an object store, nginx serves direct downloads and must be able to read the files.
        if direct_downloads and store.object_blobs is None:
            await asyncio.to_thread(grant_group_access, directory)
        depot = DepotServer(
            store=store,
            publisher=upload_receiver,
            prefix=prefix,
            upstream=upstream_depot,
            openid=openid_provider,
            direct_downloads=direct_downloads,
            is_private=is_private,
        )
        async with (
            upstream_depot or nullcontext(),
            serve_admin_socket(store),
            run_server(depot, host=host, port=port, tls=served_tls) as bound_port,
        ):
            server_url = build_local_url(host, bound_port)
            _announce_url(server_url, prefix, uses_tls=bool(tls), as_json=as_json)
            await stop.wait()
            write_line("stopping")
    finally:
        await store.close()
    # The store becomes read-only after a failure of its database.
    return StorageError.exit_code if store.read_only else 0


def _load_tls(certificate: Path, private_key: Path) -> ReloadingTls:
    return ReloadingTls(
        TlsFiles(certificate=certificate, key=private_key), partial(_report_renewal, certificate)
    )


def _create_openid_provider(
    issuer: str, client_id: str, domain: str, groups_claim: str
) -> OpenIdProvider:
    client_secret = os.environ.get("STEAD_OPENID_SECRET", "")
    return create_provider(issuer, client_id, client_secret, domain, groups_claim)


async def _check_storage(store: Store) -> None:
    """Check the stored files at startup.

    If the storage is unreachable or full, log the error instead of raising it, because the depot
    can still serve lookups.
    """
    try:
        await store.check_files()
    except (UnavailableError, StorageError) as error:
        if not isinstance(error, UnavailableError) and not is_no_space(error):
            raise
        log("storage.away", **build_log_fields(error))


def _announce_url(server_url: str, prefix: str, *, uses_tls: bool, as_json: bool) -> None:
    if prefix != DEFAULT_PREFIX:
        server_url += prefix
    if uses_tls:
        server_url = server_url.replace("http:", "https:", 1)
    write_line(f"listening on {server_url}")
    if as_json:
        show_json({"url": server_url})
        sys.stdout.flush()


def _report_renewal(certificate: Path, error: SteadError | None) -> None:
    if error is None:
        log("certificate.renewed", file=str(certificate))
    else:
        log("certificate.unusable", cause=str(error))


async def _open_store_with_retry(
    directory: Path, locations: StorageLocations, stop: asyncio.Event
) -> Store | None:
    """Open the depot's store, or return None if `stop` is set first.

    Keep retrying while the disk is full or the database is unreachable. Also wait a limited time
    for a short-lived command that has locked the data.
    """
    last_logged_cause = ""
    # The deadline applies only while the data directory is locked. It starts at the first conflict.
    deadline = math.inf
    while not stop.is_set():
        wait_s = DISK_FULL_RETRY_S
        try:
            return await asyncio.to_thread(open_store, directory, locations)
        except ConflictError as error:
            deadline = min(deadline, time.monotonic() + limits.ADMIN_SOCKET_TIMEOUT_S)
            if (
                "lock" not in error.data
                or time.monotonic() > deadline
                or await asyncio.to_thread(is_server_running, directory)
            ):
                raise
            if not last_logged_cause:
                last_logged_cause = "another command has locked the data directory"
                log("start.waits", thing=error.thing, cause=last_logged_cause)
            wait_s = ADMIN_RETRY_S
        except (StorageError, UnavailableError) as error:
            # Retry only if the disk is full or the database is unreachable.
            if not (is_no_space(error) or "retry_after_s" in error.data):
                raise
            deadline = math.inf
            if str(error) != last_logged_cause:
                last_logged_cause = str(error)
                log("start.waits", thing=error.thing, cause=error.cause, next=error.next)
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                await stop.wait()
    return None


def _print_startup_warnings(directory: Path, host: str, *, tls: bool, has_no_tokens: bool) -> None:
    if not is_loopback(host) and not tls:
        addresses = "all addresses of this host" if is_wildcard(host) else host
        write_line(
            f"warning: the depot listens on {addresses} without TLS, so tokens are sent "
            "unencrypted: use --tls-cert and --tls-key"
        )
    if has_no_tokens:
        command = f"stead depot token create --account NAME --scope admin --data {directory}"
        write_line(f"no token exists, so publishing is not possible; create one with\n  {command}")
