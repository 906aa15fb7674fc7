"""Install and validate the package of a declared service that this host has yet to load.

The work runs in the background, so that a slow or missing package delays no other service. Until it
succeeds, its *obstacle* is the status that the host reports for the service.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from steadlib.errors import NotFoundError, SteadError
from supervisor.api.commands.services import admission
from supervisor.api.host import Host
from supervisor.base.control.client import ignore
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.fleet.core.service_statuses import build_pending, describe_error
from supervisor.fleet.core.status_types import Convergence, FleetService
from supervisor.model.spec.spec import ServiceSpec
from supervisor.service.manager import isolate_errors

RETRY_S: Final = 10.0
LOOKUP_S: Final = 3.0  # A longer attempt has found the package that was missing.


class Installation:
    """A background task that is repeated until it succeeds. `obstacle` is None from then on."""

    def __init__(self, host: Host, spec: ServiceSpec, state: RolloutTarget) -> None:
        self.spec = spec
        self.inputs = spec, state  # The result is valid only for these.
        self.package: InstalledPackage | None = None  # None if the start installs it.
        self.obstacle: FleetService | None = build_pending(f"installing {spec.ident}")
        self._host = host
        self._was_missing = False
        self._task = host.tasks.create_task(self._run(), name=f"installation of {spec.name}")

    def cancel(self) -> None:
        self._task.cancel()

    async def _run(self) -> None:
        while True:
            with isolate_errors(self._host, self.spec.name, "installation"):
                await self._attempt()
            if self.obstacle is None:
                return
            await asyncio.sleep(RETRY_S * self._host.random_source.uniform(0.5, 1))

    async def _attempt(self) -> None:
        host, spec = self._host, self.spec
        timer = asyncio.get_running_loop().call_later(LOOKUP_S, self._report_download)
        try:
            host.specs.check_capacity([spec.name])
            ident = await self._choose_ident()
            self.package = await admission.admit_member(host, spec, ident, ignore)
        except SteadError as error:
            self.obstacle = describe_error(error)
            self._was_missing = isinstance(error, NotFoundError)
        else:
            self.obstacle = None
        finally:
            timer.cancel()

    async def _choose_ident(self) -> Ident:
        """Return what to install if the group has no release.

        An installed release takes precedence over the channel's, unless an attempt has failed.
        """
        spec = self.spec
        has_failed = self.obstacle is not None and self.obstacle.state is Convergence.FAILED
        if has_failed and not spec.ident.is_full:
            with suppress(SteadError):  # The installed release's error is the more useful one.
                depots = self._host.depots
                latest = await depots.fetch_latest(spec.url, spec.ident, channel=spec.channel)
                return latest or spec.ident
        return spec.ident

    def _report_download(self) -> None:
        """Replace an earlier "not found" with "installing", because this attempt is taking long."""
        if self._was_missing:
            self.obstacle = build_pending(f"installing {self.spec.ident}")
