"""Prepare a release, configuration or spec before a rollout switches to it.

Everything that can be checked without a restart is checked while the old state is still serving.

- A permanent error makes this host reject the rollout. Examples are a package that is not a
  service, an invalid configuration and a template that fails to render.
- A temporary error, such as an unreachable depot or a full disk, is reported and retried with
  backoff.
- If the configuration does not arrive in time, the rollout is rejected, because the only host that
  had it may be lost. The same applies to the fleet file that approves a spec in a locked ring.
- A bind whose group has no serving member does not count against the target.
- After a successful preparation, neither the update nor a rollback needs the depot.
"""

from __future__ import annotations

import asyncio
import math
import os
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from steadlib.backoff import compute_backoff_s
from steadlib.cli.duration import describe_duration
from steadlib.errors import NotFoundError, SteadError, StorageError
from steadlib.limits import MIB
from steadlib.recovery import Recovery, classify_error
from supervisor.cluster.rollout.core.steps import RevisionId
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.declared import DeclaredSpecs
from supervisor.model.groups.config import NO_REVISION, ConfigDocument
from supervisor.model.spec.spec import ServiceGroup, describe_rejection
from supervisor.model.template_rendering.core.binds import NotFedError
from supervisor.model.template_rendering.release import prepare_release
from supervisor.model.template_rendering.secret_values import SecretsUnreadError
from supervisor.service.data.image import prepare_update
from supervisor.service.depot.release_check import check_release

if TYPE_CHECKING:
    from supervisor.service.host import HostResources
    from supervisor.service.instance import Service

# The download jitter per member. It spreads the requests of 200 hosts over ten seconds.
DOWNLOAD_JITTER_S: Final = 0.05
# The number of hosts that may download together without jitter.
DOWNLOADS_WITHOUT_JITTER: Final = 4
# The timeout for the configuration to arrive. It allows for several gossip push/pull exchanges and
# a reboot of the host that has it.
CONFIG_TIMEOUT_S: Final = 300.0
# The timeout for the fleet file that approves a configuration's spec in a locked ring. The file is
# published before the rollout, so only the order of gossip can delay it.
SPEC_TIMEOUT_S: Final = 90.0
# The initial and maximum retry delay. The backoff keeps a thousand hosts from contacting an
# unavailable depot every second.
RETRY_BACKOFF_S: Final = (1.0, 60.0)
GOSSIP_POLL_S: Final = 2.0  # A spec comes by gossip, so looking for it again costs nobody.
# The disk space that must remain after unpacking, so that the service can write files at startup.
DISK_FREE_MIN: Final = 64 * MIB


class RolloutPreparation:
    """The preparation of one state on this host, for one revision of a rollout.

    `may_refuse` allows the host to reject the rollout if the spec is overdue. A host that only
    catches up has no rollout to reject, and keeps waiting.
    """

    def __init__(
        self,
        host: HostResources,
        service: Service,
        state: RolloutTarget,
        *,
        group: ServiceGroup,
        declared: DeclaredSpecs,
        revision_id: RevisionId,
        member_count: int,
        may_refuse: bool,
    ) -> None:
        self.host = host
        self.service = service
        self.state = state
        self._group = group  # This differs from the service's group if the rollout moves it.
        self._declared = declared
        self.revision_id = (
            revision_id  # The revision of the rollout that this preparation belongs to.
        )
        self.ready = False
        self.permanent_error = ""
        self.waiting_for = f"preparing {state}"
        self._member_count = member_count
        self._may_refuse = may_refuse
        self._spec_deadline_s = math.inf  # Measured in retry delays, from the first miss.
        self._task = service.error_boundary.spawn(self._run, "preparing for a rollout")

    @property
    def is_done(self) -> bool:
        return self._task.done()

    def cancel(self) -> None:
        self._task.cancel()

    async def _run(self) -> None:
        """Retry the preparation until it succeeds or fails permanently."""
        failures = 0
        # Count only the retry delays, because a stalled supervisor receives nothing.
        waited_s = 0.0
        if (
            self.state.release is not None
            and self.host.installed_packages.find(self.state.release) is None
        ):
            # Spread out the downloads of a large group.
            spread_s = max(0, self._member_count - DOWNLOADS_WITHOUT_JITTER) * DOWNLOAD_JITTER_S
            await asyncio.sleep(spread_s * self.host.random_source.random())
        while not self.ready and not self.permanent_error:
            try:
                # NotFedError reports a bind without members, which is not the target's fault.
                with suppress(NotFedError):
                    await self._install_and_render()
                self.ready = True
                self.waiting_for = ""
            except NotFoundError as error:
                # Something is missing from the depot or has not reached this host yet.
                self.waiting_for = str(error)
                self.permanent_error = self._check_config_timeouts(waited_s)
            except (SteadError, OSError) as error:
                if classify_error(error) is Recovery.PERMANENT:
                    reason = describe_rejection(self.service.spec, error)
                    self.permanent_error = f"cannot use {self.state}: {reason}"
                else:
                    self.waiting_for = str(error)
            self.host.rollout_wakeup.set()
            if not self.ready and not self.permanent_error:
                failures += 1
                pause_s = compute_backoff_s(
                    failures, *RETRY_BACKOFF_S, self.host.random_source.random()
                )
                if self._declared.find_spec(self.service, self._group, self.state) is None:
                    pause_s = min(pause_s, GOSSIP_POLL_S)
                await asyncio.sleep(pause_s)
                waited_s += pause_s

    def _check_config_timeouts(self, waited_s: float) -> str:
        """Return which part of the target's configuration is overdue, or an empty string."""
        config = self.state.config
        if config and not self.host.group_configs.find(self._group, self.state.config_id):
            if waited_s < CONFIG_TIMEOUT_S:
                return ""
            return (
                f"configuration {config} was not received within "
                f"{describe_duration(CONFIG_TIMEOUT_S)}; the host that stored it may be lost"
            )
        if not self._may_refuse or self._declared.find_spec(self.service, self._group, self.state):
            return ""
        self._spec_deadline_s = min(self._spec_deadline_s, waited_s + SPEC_TIMEOUT_S)
        if waited_s < self._spec_deadline_s:
            return ""
        return (
            f"the spec of configuration {config} is from no recent fleet file on this host, as "
            "after a concurrent apply; apply the file again with --retry"
        )

    async def _install_and_render(self) -> None:
        """Install the target and render its templates, without changing the running service."""
        host = self.host
        service = self.service
        target = self.state
        release = target.release or service.release
        if release is None:
            raise NotFoundError(f"service {service.name}", "has no release yet")
        if host.installed_packages.find(release) is None:
            self.waiting_for = f"downloading {release}"
        if (spec := self._declared.find_spec(service, self._group, target)) is None:
            subject = f"the spec of configuration {target.config}"
            raise NotFoundError(subject, "has not reached this host, or is from no recent file")
        await check_release(host, spec, release)
        package = await host.depots.find_or_install(spec.url, release, channel=spec.channel)
        service.records.save(coming=release)  # Protect the release from garbage collection.
        disk = os.statvfs(host.root.path)
        free_bytes = disk.f_bavail * disk.f_frsize
        if free_bytes < DISK_FREE_MIN:
            raise StorageError(
                str(host.root.path),
                f"has {free_bytes // MIB} MiB free, but {DISK_FREE_MIN // MIB} MiB is required",
                next="free up disk space",
            )
        await host.depots.run_install_hooks(package, spec.hook_timeouts.get("install"))
        prepared = prepare_release(host, spec, package)
        await prepare_update(host.installed_packages, service.name, service.release, package)
        if spec != service.spec:
            await self._declared.check(service, spec, package, self._group, target)
        # The templates of another group can only be rendered by one of its members.
        if spec.service_group == service.spec.service_group:
            document = self._get_config_document()
            render = partial(service.configuration.render_dry_run, prepared, document, spec=spec)
            try:
                render()
            except SecretsUnreadError as error:  # A new secret must not hide a template's error.
                await service.host.secrets.read(error.missing)
                render()

    def _get_config_document(self) -> ConfigDocument | None:
        config = self.state.config
        if config is None:
            return self.service.configuration.state.document
        if config == NO_REVISION:
            return None
        return self.host.group_configs.get_document(self._group, config, self.state.config_hash)
