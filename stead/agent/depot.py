"""Agent operations that run a fleet's depot with systemd, and grant access to it.

The *agent* is the process that `stead apply` starts as root on the depot's host. On AWS, the
stack starts the depot, which has no certificate.
"""

from __future__ import annotations

import asyncio
import shutil
import socket
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from depot.client.api import Depot
from depot.client.lifecycle import fetch_inventory
from hart.root import DEFAULT_ROOT, Root
from stead.agent import depot_packages
from stead.agent.channel import Channel
from stead.agent.depot_certificate import ensure_certificate, read_authority
from stead.hosts.depot_unit import (
    DEPOT_DATA_DIR,
    DEPOT_SETTINGS_DIR,
    DEPOT_UNIT,
    PRIVATE_OPTION,
    UNIT_MARK,
)
from stead.hosts.fleet_operations import (
    INCOMING_DIR,
    AddOriginKeys,
    DeleteReleases,
    DepotAccess,
    DepotAddress,
    GrantDepotAccess,
    PublishPackages,
    ReplaceDepotToken,
    StartDepot,
)
from stead.hosts.preflight import PROGRAM
from steadlib import about
from steadlib.errors import DeniedError, ServiceError, UnavailableError, UsageError
from steadlib.files import write_atomic
from steadlib.http.connection import LOOPBACK
from steadlib.polling import poll_until
from supervisor.base import clock
from supervisor.client.local_supervisor import send
from supervisor.features.pipeline.release_reporter import read_report_token, write_report_token
from supervisor.fleet.core.depot_access import DEPOT_PORT
from supervisor.fleet.depot_token_file import store_token
from supervisor.fleet.messages import ShareDepotToken
from supervisor.systemd.host_setup import SYSTEM, add_user, run_system_command, write_if_changed
from supervisor.systemd.systemd_unit import adapt_to_selinux, render_unit

ROOT: Final = Root(DEFAULT_ROOT)
TLS_FILE: Final = Path(DEPOT_SETTINGS_DIR, "tls.pem")
STARTED_FILE: Final = TLS_FILE.with_name("started")  # The build and the unit of the last start.
TOKEN_FILE: Final = TLS_FILE.with_name("token")  # The token with which this agent uploads.
START_TIMEOUT_S: Final = 90.0
DATA_OPTION: Final = f"--data={DEPOT_DATA_DIR}"


def start_depot(request: StartDepot, channel: Channel) -> DepotAddress:
    """Start or upgrade the depot, and create the origins of the given public keys."""
    add_user(DEPOT_UNIT)
    TLS_FILE.parent.mkdir(exist_ok=True)
    shutil.chown(TLS_FILE.parent, group=DEPOT_UNIT)
    TLS_FILE.parent.chmod(0o2750)  # New files inherit the group.
    ensure_certificate(TLS_FILE, request.address, clock.wall())  # The depot reloads the file.
    is_ipv6 = ":" in request.address
    host = f"[{request.address}]" if is_ipv6 else request.address
    url = f"https://{host}:{DEPOT_PORT}"
    interface = "[::]" if is_ipv6 else "0.0.0.0"  # noqa: S104  Hosts must reach it.
    last_stamp = STARTED_FILE.read_text() if STARTED_FILE.exists() else ""
    unit = render_depot_unit(interface)
    stamp = f"{about.build()}\n{unit}"
    # With this token, the hosts download packages, and this one reports the running releases.
    if token := read_report_token(ROOT, url):
        share_token(url, token)  # The hosts of a running fleet need it before the depot closes.
    if not (is_listening() and last_stamp == stamp):
        channel.say("starting the depot")
        restart_unit(unit)
        write_if_changed(STARTED_FILE, stamp)
    if not asyncio.run(is_accepted(token)):
        write_report_token(ROOT, url, share_new_token(url))
    if request.origin_keys:
        asyncio.run(depot_packages.add_keys(open_own_client(), request.origin_keys))
    return DepotAddress(url, read_authority(TLS_FILE))


def share_token(url: str, token: str) -> None:
    store_token(ROOT, url, token)
    send(ShareDepotToken())


def share_new_token(url: str) -> str:
    token = create_token("read", "10y")
    share_token(url, token)
    return token


def replace_depot_token(request: ReplaceDepotToken) -> None:
    require_running()
    former_token = read_report_token(ROOT, request.url)
    token = share_new_token(request.url)
    if asyncio.run(is_accepted(former_token)):
        depot_packages.revoke_token([PROGRAM], DATA_OPTION, former_token)
    write_report_token(ROOT, request.url, token)


def create_client(token: str) -> Depot:
    authority = find_authority()
    url = f"{'https' if authority else 'http'}://{LOOPBACK}:{DEPOT_PORT}"
    return Depot(url, token=token, authority=authority)


def find_authority() -> str:
    return read_authority(TLS_FILE) if TLS_FILE.exists() else ""


def open_own_client() -> Depot:
    """Return a client that may change the depot. Creating a token is slow, so one is stored."""
    require_running()
    token = TOKEN_FILE.read_text() if TOKEN_FILE.exists() else ""
    if not asyncio.run(is_accepted(token)):
        token = create_token("admin", "10y")
        TOKEN_FILE.parent.mkdir(exist_ok=True)
        write_atomic(TOKEN_FILE, token.encode(), mode=0o600)
    return create_client(token)


def add_origin_keys(request: AddOriginKeys) -> None:
    asyncio.run(depot_packages.add_keys(open_own_client(), request.keys))


def publish_packages(request: PublishPackages) -> None:
    paths = [Path(INCOMING_DIR, Path(name).name) for name in request.names]
    try:
        asyncio.run(depot_packages.publish(open_own_client(), paths, request.keys, request.channel))
    finally:
        for path in paths:
            for file in path.parent.glob(f"{path.name}*"):  # This includes the attestations.
                file.unlink()


def delete_releases(request: DeleteReleases) -> None:
    asyncio.run(depot_packages.delete(open_own_client(), request.releases))


async def is_accepted(token: str) -> bool:
    with suppress(DeniedError, UsageError):
        async with create_client(token) as depot:
            await fetch_inventory(depot, "")
            return True
    return False


def render_depot_unit(interface: str) -> str:
    tls_options = f"--tls-cert {TLS_FILE} --tls-key {TLS_FILE}"
    options = f"{interface}:{DEPOT_PORT} {tls_options} {PRIVATE_OPTION}"
    text = render_unit(depot=True, program=PROGRAM, root="", url="")
    text = f"{UNIT_MARK}\n{text.replace(f'{LOOPBACK}:{DEPOT_PORT}', options)}"
    return adapt_to_selinux(text) if SYSTEM.has_selinux else text


def restart_unit(text: str) -> None:
    write_if_changed(SYSTEM.unit.with_stem(DEPOT_UNIT), text)
    run_system_command("systemctl", "daemon-reload")
    run_system_command("systemctl", "enable", DEPOT_UNIT)
    run_system_command("systemctl", "restart", DEPOT_UNIT)
    if not any(is_listening() for _ in poll_until(time.monotonic() + START_TIMEOUT_S, 0.1)):
        raise ServiceError("the depot", "has not started", next=f"journalctl -u {DEPOT_UNIT}")


def is_listening() -> bool:
    with suppress(OSError), socket.create_connection((LOOPBACK, DEPOT_PORT), START_TIMEOUT_S):
        return True
    return False


def require_running() -> None:
    if not (Path(DEPOT_DATA_DIR).is_dir() and is_listening()):
        raise UnavailableError("the depot", "is not running", next="run stead apply fleet.toml")


def grant_access(_: GrantDepotAccess) -> DepotAccess:
    require_running()
    return DepotAccess(create_token("admin", depot_packages.TOKEN_LIFETIME), find_authority())


def create_token(scope: str, lifetime: str) -> str:
    try:
        return depot_packages.create_token([PROGRAM], DATA_OPTION, scope, lifetime)
    except ServiceError as error:
        error.next = f"journalctl -u {DEPOT_UNIT}"
        raise


OPERATIONS = (
    start_depot,
    replace_depot_token,
    grant_access,
    add_origin_keys,
    publish_packages,
    delete_releases,
)
