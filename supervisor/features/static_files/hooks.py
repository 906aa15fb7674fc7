"""Give each reverse proxy a socket on which it gets the static directories of services.

The proxy sends `GROUP URL_PATH`, at most twice per second for each of them. The response is one
byte, with the descriptors of the directories.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from steadlib import local_socket
from steadlib.errors import SteadError
from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.condition import ChangeWatch
from supervisor.base.part import HostPart
from supervisor.service.data.access import DataAccess

SOCKET_NAME: Final = "static.sock"
QUESTION_MAX: Final = 4096
QUESTION_TIMEOUT_S: Final = 1.0
Proxy = tuple[Path, int]  # The directory and the UID of a reverse proxy.


class Hooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        yield StaticFiles(host)


class StaticFiles(HostPart):
    name = "static files"

    def __init__(self, host: Host) -> None:
        self._host = host
        self._accesses = defaultdict[str, DataAccess](DataAccess)

    async def run(self) -> None:
        changes = ChangeWatch(self._host.sync.services_notified)
        servers: dict[Proxy, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as tasks:
            while True:
                changes.consume_if_due()
                proxies = set(self._iter_proxies())
                for proxy in servers.keys() - proxies:
                    servers.pop(proxy).cancel()
                for proxy in proxies - servers.keys():
                    servers[proxy] = tasks.create_task(self._serve(*proxy))
                await changes.wait_until_due()

    def _iter_proxies(self) -> Iterator[Proxy]:
        services = self._host.services.values()
        releases = [service.run.prepared for service in services if service.run.prepared]
        # Only root runs images.
        if not self._host.can_switch_user and not any(prepared.static for prepared in releases):
            return
        for prepared in releases:
            if prepared.receives_routes and prepared.service_dir.exists():
                yield prepared.service_dir, prepared.account.uid or os.geteuid()

    async def _serve(self, directory: Path, uid: int) -> None:
        loop = asyncio.get_running_loop()
        with local_socket.bind(directory / SOCKET_NAME) as listener:
            os.chown(directory / SOCKET_NAME, uid, -1)
            listener.setblocking(False)
            listener.listen()
            while True:
                connection, _ = await loop.sock_accept(listener)
                # Without a response, the proxy keeps the directories that it has.
                with connection, suppress(OSError, SteadError):
                    async with asyncio.timeout(QUESTION_TIMEOUT_S):
                        question = await loop.sock_recv(connection, QUESTION_MAX)
                    group, _, path = question.decode(errors="replace").partition(" ")
                    await self._respond(connection, group, path)

    async def _respond(self, connection: socket.socket, group: str, path: str) -> None:
        from hart.image.static_directories import send_directories, send_locations

        for service in self._host.services.values():
            # While two releases overlap, the pages of both need their files.
            runs = (service.overlap.serving_old_run, service.run)
            releases = [run.prepared for run in runs if run and run.prepared]
            if str(service.spec.service_group) != group or not releases:
                continue
            if view := releases[0].image_view:
                service_dir = releases[0].service_dir
                send = partial(send_directories, connection, service_dir, view.image, path)
            else:
                locations = [
                    (prepared.package.path, prepared.static[path])
                    for prepared in releases
                    if path in prepared.static
                ]
                send = partial(send_locations, connection, locations)
            name = service.spec.name  # A package's directory may be a link to the service's data.
            await self._accesses[name].run(send, is_shared=self._host.data_guard.is_shared(name))
            return
