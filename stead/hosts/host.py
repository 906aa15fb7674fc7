"""The connection to the agent on one host, and to its supervisor."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from stead.hosts.connection import Agent
from stead.hosts.operations import Forward
from stead.hosts.preflight import PROGRAM
from stead.hosts.program_services import Change
from stead.hosts.ssh import Ssh
from steadlib.errors import SteadError
from steadlib.messages import to_plain
from supervisor.base.control.client import ProgressCallback, ignore
from supervisor.base.control.messages import Request
from supervisor.model.messages.ring import GetRingStatus, RingStatus
from supervisor.model.messages.service_status import GetStatus, ServiceRow
from supervisor.model.storage.project_paths import PROJECTS_DIR


def map_concurrently[T, R](items: Iterable[T], work: Callable[[T], R]) -> list[R]:
    """Call `work` on all items concurrently and return the results.

    If any call fails, raise the first error after all calls have finished.
    """
    pool = ThreadPoolExecutor(64)
    try:
        futures = [pool.submit(work, item) for item in items]
        for future in futures:
            future.exception()  # Wait for the call without raising its error.
        return [finished.result() for finished in futures]
    finally:
        # Do not wait after an interrupt. The threads exit when their connections close.
        pool.shutdown(wait=False)


def is_set_up(ssh: Ssh) -> bool:
    """Return False only if the host confirms that `stead up` has not installed Stead."""
    try:
        ssh.run('test -x "$1" && test -f "$2"', PROGRAM, f"{PROJECTS_DIR}/.release")
    except SteadError as error:
        return error.data.get("exit_code") != 1
    return True


def wrap_request(request: Request[Any], starts_s: float = 0) -> Forward:
    fields = to_plain(request)
    return Forward(fields.pop("command"), fields, starts_s)


class HostConnection(Agent):
    """A connection to the agent on a host that runs services.

    `member_id` is the host's ID in the ring. `services` maps service names to their most recently
    read `svc status` rows.
    """

    def __init__(self, ssh: Ssh) -> None:
        super().__init__(ssh)
        self.ssh = ssh
        self.member_id = ""
        self.ring_address = ""  # The address at which other members of the ring reach this host.
        self.services: dict[str, ServiceRow] = {}

    def forget_replies(self) -> None:
        """Make the next queries reach the host. Only a project's hosts keep earlier replies."""

    def send[Reply](
        self, request: Request[Reply], *, told: ProgressCallback = ignore, starts_s: float = 0
    ) -> Reply:
        """Send a request to the host's supervisor, waiting up to `starts_s` for it to start.

        `told` receives progress messages.
        """
        return request.read_reply(self.call(wrap_request(request, starts_s), told=told))

    def apply(self, changes: Iterable[Change]) -> None:
        for request, message in changes:
            if message:
                self.say(message)
            self.send(request)

    def refresh_services(self) -> None:
        self.services = {row.service: row for row in self.send(GetStatus())}

    def refresh_ring_status(self) -> RingStatus:
        ring = self.send(GetRingStatus())
        self.member_id = ring.member
        self.ring_address = ring.advertised
        return ring
