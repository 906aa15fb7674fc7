"""Agent operations that run a fleet's depot with systemd, and grant access to it."""

from __future__ import annotations

import asyncio
import json
import shutil
import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from depot.client.api import Depot
from depot.client.lifecycle import fetch_inventory
from hart.keys.format import parse_key
from stead.fleet.ssh.depot_certificate import ensure_certificate, read_authority
from stead.fleet.ssh.operations import DepotAccess, DepotAddress, GrantDepotAccess, StartDepot
from stead.fleet.ssh.rules import DEPOT_PORT, DEPOT_UNIT, UNIT_MARK
from stead.hosts.agent.channel import Channel
from stead.hosts.preflight import PROGRAM
from stead.project.agent.projects import ROOT
from steadlib import about
from steadlib.errors import ConflictError, DeniedError, ServiceError, UnavailableError, UsageError
from steadlib.http.connection import LOOPBACK
from steadlib.linux.program import run_program
from steadlib.polling import poll_until
from supervisor.base import clock
from supervisor.cli.systemd.host_setup import SYSTEM, add_user, run_system_command, write_if_changed
from supervisor.cli.systemd.systemd_unit import adapt_to_selinux, render_unit
from supervisor.features.pipeline.release_reporter import read_report_token, write_report_token

DATA_DIR: Final = "/var/lib/stead-depot"
TLS_FILE: Final = Path("/etc/stead-depot/tls.pem")
STARTED_FILE: Final = TLS_FILE.with_name("started")  # The build and the unit of the last start.
ACCOUNT: Final = "fleet"  # This account owns the origins.
TOKEN_LIFETIME: Final = "2h"  # noqa: S105  A token serves one command, such as a slow upload.
START_TIMEOUT_S: Final = 90.0


def start_depot(request: StartDepot, channel: Channel) -> DepotAddress:
    """Start or upgrade the depot, and create the origins of the given public keys."""
    add_user(DEPOT_UNIT)
    TLS_FILE.parent.mkdir(exist_ok=True)
    shutil.chown(TLS_FILE.parent, group=DEPOT_UNIT)
    TLS_FILE.parent.chmod(0o2750)  # New files inherit the group.
    ensure_certificate(TLS_FILE, request.address, clock.wall())  # The depot reloads the file.
    is_ipv6 = ":" in request.address
    unit = render_depot_unit("[::]" if is_ipv6 else "0.0.0.0")  # noqa: S104  Hosts must reach it.
    stamp = f"{about.build()}\n{unit}"
    if not (is_listening() and STARTED_FILE.exists() and STARTED_FILE.read_text() == stamp):
        channel.say("starting the depot")
        restart_unit(unit)
        write_if_changed(STARTED_FILE, stamp)
    access = grant_access(GrantDepotAccess())
    asyncio.run(add_keys(create_client(access.token), request.origin_keys))
    host = f"[{request.address}]" if is_ipv6 else request.address
    url = f"https://{host}:{DEPOT_PORT}"
    if not asyncio.run(is_accepted(read_report_token(ROOT, url))):
        write_report_token(ROOT, url, create_token("read", "10y"))
    return DepotAddress(url, access.authority)


def create_client(token: str) -> Depot:
    return Depot(
        f"https://{LOOPBACK}:{DEPOT_PORT}", token=token, authority=read_authority(TLS_FILE)
    )


async def is_accepted(token: str) -> bool:
    with suppress(DeniedError, UsageError):
        async with create_client(token) as depot:
            await fetch_inventory(depot, "")
            return True
    return False


def render_depot_unit(interface: str) -> str:
    options = f"{interface}:{DEPOT_PORT} --tls-cert {TLS_FILE} --tls-key {TLS_FILE}"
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


async def add_keys(depot: Depot, keys: Sequence[str]) -> None:
    async with depot:
        for text in keys:
            with suppress(ConflictError):  # The origin exists.
                await depot.create_origin(parse_key(text, thing="origin key").key.name)
            await depot.upload_public_key(text)


def grant_access(_: GrantDepotAccess) -> DepotAccess:
    if not (TLS_FILE.exists() and is_listening()):
        raise UnavailableError("the depot", "is not running", next="run stead apply fleet.toml")
    return DepotAccess(create_token("admin", TOKEN_LIFETIME), read_authority(TLS_FILE))


def create_token(scope: str, lifetime: str) -> str:
    options = [f"--data={DATA_DIR}", f"--account={ACCOUNT}", f"--expires={lifetime}"]
    result = run_program(
        [PROGRAM, "depot", "token", "create", *options, f"--scope={scope}", "--json"]
    )
    if not result.ok:
        raise ServiceError("the depot", result.reason, next=f"journalctl -u {DEPOT_UNIT}")
    return str(json.loads(result.text)["token"])


OPERATIONS = (start_depot, grant_access)
