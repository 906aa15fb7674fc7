"""Run the release hook, which performs one-time work for a new release.

A typical use is migrating a database that the members of a group share.

- The hook runs after the init hook, before the first start of a release on this host. If the hook
  fails, the start fails.
- The instance of the previous release serves until the hook has succeeded, and simply continues if
  it fails (see zero_downtime/overlap.py).
- In a group that uses rollouts, it runs on one host while the others wait (see
  groups/release_hooks.py). They then skip it only with the rolling strategy. During a rollout,
  the others begin once the release's process has started on the first member (see
  rollout/core/decide.py).
- While a hook started by a previous supervisor is running, neither the service's init hook nor
  another release is started.
- The hook may run again after a crash. It does not run on a rollback to an earlier release.
- After the service's data has been replaced, every member *repeats* the hook at its next start.
  What another member reports may still be about the former data.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING, Final

from hart.ident import Ident
from supervisor.model.groups import release_hooks
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.release_hooks import (
    HookReport,
    HookState,
    find_blocking_member,
    hash_release,
)
from supervisor.model.spec.spec import Strategy
from supervisor.model.template_rendering.release import PreparedRelease
from supervisor.ring import permits
from supervisor.service.lifecycle_hooks.init_hook import InitHook
from supervisor.service.run.hook_runner import HookOutcome

if TYPE_CHECKING:
    from supervisor.gossip.messages import MemberId
    from supervisor.service.instance import Service

HOOK: Final = "release"
DONE_RELEASES_KEPT: Final = 50  # The number of releases whose hook is remembered as done.
POLL_S: Final = 2.0  # The interval for polling the other members, since one of them may fail.


def is_done(
    release: Ident,
    done_releases: Iterable[str],
    serving_peers: Iterable[GroupMember],
    *,
    is_rolling: bool,
) -> bool:
    """Return whether the hook of a release no longer needs to run.

    `done_releases` lists the releases whose hook this host knows to be done. With the rolling
    strategy, the hook also counts as done when one of `serving_peers`, the members on other hosts,
    already serves with this release.
    """
    return str(release) in done_releases or (
        is_rolling and any(member.pkg == release for member in serving_peers)
    )


class ReleaseHook(InitHook):
    """The release hook of one service."""

    def __init__(self, service: Service) -> None:
        super().__init__(service, HOOK)
        self._step: HookState | None = None
        self._awaited_host = ""  # The name of the host whose hook must run first.
        self.has_failed = False  # Whether the last attempt with the present data has failed.

    @property
    def exists(self) -> bool:
        prepared = self._service.run.prepared
        return prepared is not None and HOOK in prepared.templates.hooks

    @property
    def must_repeat(self) -> bool:
        return self._service.records.current.repeats_release_hook

    def request_repeat(self) -> None:
        """Make the next start run the hook, because its work was done on other data."""
        self.has_failed = False
        if self._service.records.current.released:
            self._service.records.save(repeats_release_hook=True)

    @property
    def is_in_progress(self) -> bool:
        """Whether the hook is starting, running or waiting for another host's hook."""
        return self._step is not None

    @property
    def progress(self) -> str:
        if self._awaited_host:
            return f"waiting for the release hook on {self._awaited_host}"
        if self._step is HookState.WAITING and (reason := self._exclusion_reason):
            return f"waiting to run the release hook: {reason}"
        return super().progress

    @property
    def _takes_turns(self) -> bool:
        return self._service.host.rollout_driver.follows_rollouts(self._service.spec)

    @property
    def _exclusion_reason(self) -> str:
        service = self._service
        return permits.explain_exclusion(service.host.ring, str(service.spec.service_group))

    @property
    def report(self) -> HookReport | None:
        """The hook status to publish to the group, or None if there is nothing to report.

        The last release is still reported as done after this host rolls back from it, because
        another member may have begun its turn by then.
        """
        service = self._service
        if not self._takes_turns:
            return None
        if self._step is HookState.RUNNING or service.host.init_hooks.has_unclaimed(
            service.name, HOOK
        ):
            return HookReport(HookState.RUNNING)
        if self._step is not None:
            return HookReport(self._step)
        done_releases = service.records.current.released
        return (
            HookReport(HookState.DONE, hash_release(done_releases[-1])) if done_releases else None
        )

    async def finish_adopted(self) -> HookOutcome | None:
        """Wait for a release hook that a previous supervisor started, and return its outcome.

        Such a hook implies that the init hook of this start has already run. Return None if there
        is no such hook.
        """
        self._step = HookState.RUNNING
        try:
            outcome = await self._finish_adopted()
        finally:
            self._publish_step(None)
        if outcome is not None and outcome.ok:
            self._record_done()
        return outcome

    async def run_if_due(self) -> HookOutcome | None:
        """Run the hook and return its outcome, or return None if it does not need to run."""
        service, prepared = self._service, self._service.run.prepared
        assert prepared is not None
        if HOOK not in prepared.templates.hooks:
            return None
        outcome = None
        if not self._is_done(prepared.package.ident):
            service.start_log.begin(HOOK)
            try:
                outcome = await self._run_in_turn(prepared.package.ident)
            finally:
                self._awaited_host = ""
                self._publish_step(None)
        if outcome is None or outcome.ok:
            self._record_done()
        else:
            self.has_failed = not service.machine.stop_reason
            if self.has_failed and self._was_rolled_back_to(prepared.package.ident):
                # The data may be a later release's, which only the application itself can use.
                message = f"starting although the repeated release hook {outcome.reason}"
                service.host.journal.write("service", service.name, message, level="warning")
                return None
        return outcome

    def _was_rolled_back_to(self, release: Ident) -> bool:
        return str(release) in self._service.records.current.released[:-1]

    def is_due_beside_old_instance(self, prepared: PreparedRelease) -> bool:
        """Return whether a release's hook has yet to run, and may while the old release serves."""
        return prepared.plan.hooks_overlap and not self._is_done(prepared.package.ident)

    def _is_done(self, release: Ident) -> bool:
        if self.must_repeat:
            return False
        service, host = self._service, self._service.host
        serving_peers = [
            member
            for member in host.census.serving_members(service.spec.service_group)
            if member.sys.member_id != host.sys.member_id
        ]
        is_rolling = service.spec.strategy is Strategy.ROLLING
        done = is_done(
            release, service.records.current.released, serving_peers, is_rolling=is_rolling
        )
        return done or (is_rolling and release_hooks.is_done(release, self._read_peer_reports()))

    async def _run_in_turn(self, release: Ident) -> HookOutcome | None:
        """Run the hook once no other member is running it.

        Return None if another member has completed it in the meantime.
        """
        service = self._service
        host = service.host
        own_id = bytes.fromhex(host.sys.member_id)
        skipped_outcome = HookOutcome(
            code=None, reason="was skipped because the service is stopping", seconds=0.0
        )

        def should_wake(blocking_member: MemberId) -> bool:
            if service.machine.stop_reason:
                return True
            return find_blocking_member(own_id, self._read_peer_reports()) != blocking_member

        if self._takes_turns and host.ring.list_peers():
            self._publish_step(HookState.WAITING)
            spread_s = permits.PERMIT_SPREAD_S if self._exclusion_reason else 0.0
            while self._exclusion_reason and not (
                service.machine.stop_reason or self._is_done(release)
            ):
                await host.changed.wait_until(lambda: bool(service.machine.stop_reason), POLL_S)
            # Allow time for the requests of other members to arrive, so that all of them agree on
            # who goes first.
            await host.changed.wait_until(
                lambda: bool(service.machine.stop_reason), host.ring.propagation_s + spread_s
            )
            while True:
                blocker = find_blocking_member(own_id, self._read_peer_reports())
                if blocker is None or service.machine.stop_reason:
                    break
                self._awaited_host = host.leases.get_member_name(blocker)
                await host.changed.wait_until(partial(should_wake, blocker), POLL_S)
            if service.machine.stop_reason:
                self._discard_pending_signal()
                return skipped_outcome
            if self._is_done(release):
                return None
        self._awaited_host = ""
        self._publish_step(HookState.RUNNING)
        return await self.run()

    def _read_peer_reports(self) -> dict[MemberId, HookReport]:
        host = self._service.host
        return release_hooks.read_hook_reports(
            host.records,
            (member.id for member in host.ring.list_peers()),
            self._service.spec.service_group,
        )

    def _publish_step(self, step: HookState | None) -> None:
        """Set the hook's status and publish it to the other members."""
        previous, self._step = self._step, step
        if previous is not step and self._takes_turns:
            self._service.host.sync.service_changed(immediately=True)

    def _record_done(self) -> None:
        records, prepared = self._service.records, self._service.run.prepared
        assert prepared is not None
        release, done = str(prepared.package.ident), records.current.released
        if self.must_repeat and release in done:
            done = done[: done.index(release)]  # The new data lacks the work of later releases.
        if release not in done:
            done = (*done, release)[-DONE_RELEASES_KEPT:]
        records.save(released=done, repeats_release_hook=False)
        self.has_failed = False
