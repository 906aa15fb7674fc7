"""Execute the ring's restore by starting the steps that are due and storing their results.

A restore returns service groups to what they ran at an earlier time, with one step per group. It is
stored as a document that all hosts of the ring share. The host that last wrote the restore document
drives the restore. While that host is unreachable or runs a Stead version without restores, the
host that records the groups' histories takes over. The rules are in core/document.py.
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from hart.version import ident_key
from steadlib.cli.duration import describe_duration
from steadlib.errors import ConflictError, NotFoundError, SteadError, with_next
from steadlib.limits import (
    HISTORY_POLL_S,
    RESTORE_POLL_S,
    ROLLOUT_QUARANTINE_MAX,
    ROLLOUT_WRITE_RETRY_S,
)
from supervisor.api.commands.configuration.config_change import ConfigEdit
from supervisor.api.commands.configuration.config_store import store, store_for_release
from supervisor.api.commands.configuration.config_wait import find_rollback
from supervisor.api.commands.deploy_view import get_situation
from supervisor.base import clock
from supervisor.base.part import HostPart
from supervisor.cluster.rollout.core.document import QuarantinedRelease, Rollout
from supervisor.cluster.rollout.core.proposal import choose_base
from supervisor.cluster.rollout.core.steps import RolloutStep
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.features.restore.core import document
from supervisor.features.restore.core.document import (
    FINISHED_STATES,
    Restore,
    RestoreStep,
    StepState,
)
from supervisor.features.restore.core.plan import format_names, has_same_values
from supervisor.features.restore.recorder import is_history_writer, read_history
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.messages import MemberHealth, Record
from supervisor.model.groups import acknowledgements
from supervisor.model.groups.config import ConfigDocument, make_config_key
from supervisor.model.spec import update_policy
from supervisor.model.template_rendering.disclosure import Disclosure
from supervisor.ring.lock.sessions import Signer, acting_as, get_signer

if TYPE_CHECKING:
    from supervisor.api.host import Host

# A step must start within this time of becoming due. A later start would surprise operators.
STEP_START_TIMEOUT_S: Final = 3600.0
# The number of attempts to start a group's rollout, since other members may write its documents
# concurrently.
RESTORE_TRIES: Final = 3
# The reason given when a release is quarantined without having failed.
REPLACED_BY_RESTORE: Final = "a restore has replaced it"


def format_title(restore: Restore) -> str:
    action = "undo of the restore" if restore.is_undo else "restore"
    return f"{action} to {clock.format_timestamp(restore.target_time)}"


def refresh_progress(host: Host, restore: Restore) -> Restore:
    """Return the restore with the state of each step brought up to date."""
    steps: list[RestoreStep] = []
    for step in restore.steps:
        if step.state in FINISHED_STATES:
            steps.append(step)
        elif step.rollout_id:
            steps.append(_refresh_rollout_step(host, step))
        else:
            steps.append(_refresh_config_step(host, restore, step))
    return replace(restore, steps=tuple(steps))


def _refresh_rollout_step(host: Host, step: RestoreStep) -> RestoreStep:
    current = host.rollouts.get_rollout(step.group)
    # Avoid reading all revisions if possible, because that is slow.
    revisions: Sequence[Rollout]
    if current is not None and current.id in (step.rollout_id, step.previewed_rollout_id):
        revisions = [current]
    else:
        revisions = host.rollouts.revisions(step.group)
    state, rollout = document.derive_step_state(step, revisions)
    reason = ""
    if rollout is None:
        reverting = host.rollouts.get_if_rolling_back(step.group)
        if reverting is not None:
            reason = f"starts after {reverting.target} has been rolled back"
        return replace(step, state=state, reason=reason)
    if rollout.id != step.rollout_id:
        return replace(
            step,
            state=state,
            reason=f"superseded by the rollout of {rollout.target}, started by {rollout.author}",
        )
    if state is StepState.DONE:
        hosts_not_updated = [
            member.name for member in rollout.all_outcomes if member.step != RolloutStep.DONE
        ]
        if hosts_not_updated:
            reason = (
                f"not updated on {format_names(hosts_not_updated)}: "
                f"stead rollout status {step.group}"
            )
        return replace(step, state=state, reason=reason)
    status = get_situation(host, rollout)
    return replace(step, state=state, reason=f"{status.state}: {status.reason}")


def _refresh_config_step(host: Host, restore: Restore, step: RestoreStep) -> RestoreStep:
    """Update a step that applies a configuration without a rollout, from the members' reports."""
    version = step.previewed_version + 1
    if not any(
        config.version == version and _is_applied_by(restore, config)
        for config in host.group_configs.documents(step.group)
    ):
        return replace(step, state=StepState.WAITING)
    if (rollback := find_rollback(host, step.group, version)) is not None:
        return replace(step, state=StepState.FAILED, reason=f"rolled back: {rollback.reason}")
    tally = acknowledgements.tally_acknowledgements(
        host.census.reachable_members(step.group), version
    )
    if tally.failed or tally.superseded:
        state = StepState.FAILED
    elif tally.is_complete:
        state = StepState.DONE
    else:
        state = StepState.RUNNING
    return replace(step, state=state, reason=str(tally))


def _is_applied_by(restore: Restore, config: ConfigDocument) -> bool:
    """Return whether this restore applied the configuration."""
    return config.restore_id == restore.id


def _get_due_time(host: Host, restore: Restore) -> float:
    """Return the Unix time of the last event that a step could have been waiting for."""
    times = [restore.started_at]
    for step in restore.steps:
        rollout = host.rollouts.get_rollout(step.group)
        if rollout is not None and rollout.id in (step.rollout_id, step.previewed_rollout_id):
            times.append(rollout.ended_at)
        if not step.rollout_id:
            applied = host.group_configs.current(step.group)
            if applied is not None and _is_applied_by(restore, applied):
                times.append(applied.applied_at)
    return max(times)


class RestoreDriver(HostPart):
    """The background task that advances the ring's restore."""

    name = "restore"

    def __init__(self, host: Host) -> None:
        self._host = host
        # The last record that was read, and its restore if that is still open.
        self._cached_restore: tuple[Record | None, Restore | None] = None, None
        # Failed start attempts, keyed by restore ID and group.
        self._failure_counts = Counter[tuple[str, str]]()
        self._last_error = ""
        self._signers: dict[str, Signer] = {}  # In a locked ring, by the ID of the restore.

    def keep_signer(self, restore_id: str) -> None:
        """Keep the authority of the running command until its restore has finished."""
        signer = get_signer()
        self._signers = {} if signer is None else {restore_id: signer}

    async def run(self) -> None:
        host = self._host
        await host.sync.wait_for_initial_sync(timeout_s=60.0)
        while True:
            while (stored := self._get_open_restore()) is None:
                self._signers = {}
                await host.changed.wait()
            record, _ = self._cached_restore
            pause_s = HISTORY_POLL_S
            try:
                if record is not None and self._is_driver(record):
                    with acting_as(self._get_signer(stored)):
                        await self._advance(stored, record)
                    pause_s = RESTORE_POLL_S
            except (SteadError, OSError) as error:
                if str(error) != self._last_error:
                    host.journal.write(
                        "change", "restore", f"retrying after an error: {error}", level="warning"
                    )
                self._last_error = str(error)
                pause_s = ROLLOUT_WRITE_RETRY_S
            await asyncio.sleep(pause_s)

    def _get_open_restore(self) -> Restore | None:
        """Return the stored restore, or None if its steps show that it has finished."""
        record = self._host.records.get(document.RESTORE_KEY)
        cached_record, restore = self._cached_restore
        if record is not cached_record:
            restore = document.parse_restore(record)
            if restore is not None and not restore.is_open:
                restore = None
            self._cached_restore = record, restore
        return restore

    def _get_signer(self, restore: Restore) -> Signer | None:
        if self._host.records.is_locked and restore.id not in self._signers:
            raise ConflictError(
                f"the {format_title(restore)}",
                "cannot continue in a locked ring without the supervisor that started it; "
                "start the restore again",
            )
        return self._signers.get(restore.id)

    def _is_driver(self, record: Record) -> bool:
        host = self._host
        author = member_id(record.author)
        if host.shutdown_reason or host.ring.departure_reason:
            return False
        reachable = host.ring.get_member_health(author) in (
            MemberHealth.ALIVE,
            MemberHealth.SUSPECT,
        )
        if author == host.rollouts.own_member_id:
            return True
        return not reachable and is_history_writer(host)

    async def _advance(self, stored: Restore, record: Record) -> None:
        """Start the steps that are due, and store the restore if any step's state has changed."""
        host = self._host
        current = refresh_progress(host, stored)
        for step in current.steps:
            if step.state is StepState.RUNNING and step.rollout_id:
                await self._replace_lost_configuration(step)
        for step in current.due_steps:
            if host.records.get(document.RESTORE_KEY) is not record:
                return  # Another restore has replaced this one.
            if reason := await self._try_start_step(current, step):
                failed = replace(step, state=StepState.FAILED, reason=reason)
                current = replace(
                    current,
                    steps=tuple(
                        failed if other_step is step else other_step for other_step in current.steps
                    ),
                )
                break
        current = refresh_progress(host, current)
        if [step.state for step in current.steps] != [step.state for step in stored.steps]:
            with suppress(ConflictError):
                await host.ring.put(
                    document.RESTORE_KEY, current.body(), expect=record.version.major
                )
                if not current.is_open:
                    host.journal.write(
                        "change",
                        "restore",
                        f"the {format_title(current)} is {current.result}",
                        by=current.by,
                    )
            host.changed.notify_all()

    async def _replace_lost_configuration(self, step: RestoreStep) -> None:
        """Store a rollout's configuration again if it never reached the ring.

        This happens if a host writes a configuration and its rollout, and is lost when only the
        rollout has spread. If the original configuration arrives later, it has the same values.
        """
        host, group = self._host, step.group
        rollout = host.rollouts.get_rollout(group)
        newest_version = host.group_configs.current_version(group)
        version = rollout.target.config if rollout is not None else None
        if rollout is None or version is None or version <= newest_version:
            return
        if (text := read_history(host, group).get_config_text(*step.target.config_id)) is not None:
            replacement = ConfigDocument(
                version,
                text,
                author=rollout.author,
                applied_at=clock.wall(),
                reason=rollout.proposal_reason,
                uses_rollout=True,
            )
            await host.ring.put(
                make_config_key(group),
                replacement.encode_body(),
                expect=newest_version,
                revision=version,
            )

    async def _try_start_step(self, restore: Restore, step: RestoreStep) -> str:
        """Try to start a step and return the reason for its failure, or an empty string.

        Errors that may be transient are raised instead.
        """
        host, group = self._host, step.group
        other_rollout = document.find_intervening_rollout(step, host.rollouts.revisions(group))
        if other_rollout is not None:
            return (
                f"{other_rollout.author} started a rollout to {other_rollout.target} during the "
                "restore"
            )
        done_steps = [other for other in restore.steps if other.state is StepState.DONE]
        for done_step in done_steps:
            other_rollout = host.rollouts.get_rollout(done_step.group)
            if (
                other_rollout is not None
                and other_rollout.id not in (done_step.rollout_id, done_step.previewed_rollout_id)
                and other_rollout.author != document.FOLLOW_UP_AUTHOR
            ):
                return f"{other_rollout.author} changed {done_step.group} after it was restored"
        if host.proposer.uses_rolling_strategy(group) is not bool(step.rollout_id):
            return "the group's strategy changed during the restore, or the group has no members"
        if host.rollouts.get_if_rolling_back(group) is not None:
            return ""  # The step waits until the rollback has finished.
        if clock.wall() - _get_due_time(host, restore) > STEP_START_TIMEOUT_S:
            return f"no host started this step within {describe_duration(STEP_START_TIMEOUT_S)}"
        try:
            await self._start_step(restore, step)
        except SteadError as error:
            self._failure_counts[restore.id, str(group)] += 1
            if self._failure_counts[restore.id, str(group)] < RESTORE_TRIES:
                raise
            return with_next(error)
        return ""

    async def _start_step(self, restore: Restore, step: RestoreStep) -> None:
        host, group = self._host, step.group
        text = read_history(host, group).get_config_text(*step.target.config_id)
        if text is None:
            raise NotFoundError(
                f"configuration {step.target.config} of {group}", "is no longer stored"
            )
        reason = f"{format_title(restore)} ({restore.id})"
        if restore.reason:
            reason += f": {restore.reason}"
        # Access to secrets was checked when the restore was requested, and the group has not
        # changed since.
        edit = ConfigEdit(
            group=group,
            body=text.encode(),
            replaces_all=True,
            restores_spec=True,
            by=restore.by,
            reason=reason,
            privileged=True,
        )
        if step.rollout_id:
            await self._propose_rollout(restore, step, edit, text)
            return
        stored, _, _ = await store(
            host,
            replace(edit, expected_version=step.previewed_version, restore_id=restore.id),
            lambda _progress: None,
            Disclosure.PUBLIC,
            dry_run=False,
        )
        host.journal.write(
            "config", str(group), f"version {stored.version} applied", by=restore.by, why=reason
        )
        host.sync.notify_services_soon()

    async def _propose_rollout(
        self, restore: Restore, step: RestoreStep, edit: ConfigEdit, text: str
    ) -> None:
        """Start the step's rollout, first storing the old configuration again if necessary."""
        host, group = self._host, step.group
        await host.proposer.wait_for_concurrent_close(group, if_done=True)
        previous = host.rollouts.get_rollout(group)
        # The base is the state that the rollout starts from. Its configuration version is reused if
        # it already has the values to be restored.
        config_version = choose_base(previous, host.proposer.candidates(group)).config
        base_config = host.group_configs.candidates(group, pinned_version=config_version)[0]
        base_text = base_config.text if base_config is not None else ""
        if config_version is None or not has_same_values(text, base_text):
            config_version = await store_for_release(host, edit, step.target.release)
        rollout = host.proposer.build_proposal(
            group,
            RolloutTarget(step.target.release, config_version),
            by=restore.by,
            why=edit.reason,
            policy=update_policy.read(restore.policy, "policy", host.proposer.policy_of(group)),
            despite=restore.ignore_quarantine or is_quarantined_by_restore(previous, step.target),
            change_id=step.rollout_id,
        )
        is_rolling_back = host.rollouts.get_if_rolling_back(group) is not None
        if is_rolling_back or document.find_intervening_rollout(
            step, host.rollouts.revisions(group)
        ):
            # The group changed while the configuration was being stored. The next poll decides what
            # to do.
            return
        await host.proposer.write(
            dataclasses.replace(
                quarantine_newer_releases(rollout, previous), urgent=restore.urgent
            ),
            over=previous,
        )
        host.journal.write(
            "change",
            group.service,
            f"rollout to {rollout.target}: {rollout.proposal_reason}",
            group=str(group),
            by=rollout.author,
            change=rollout.id,
        )


def quarantine_newer_releases(rollout: Rollout, previous: Rollout | None) -> Rollout:
    """Prevent channel updates from reversing a restore's rollout.

    A rollout records the newest release in the group's channel as `channel_head`, so that this
    release does not trigger another rollout. That value can be out of date, for example while the
    depot is unreachable. If the restore moves the group away from a release that is newer than
    `channel_head`, the channel may still offer that release, so it is quarantined.
    """
    abandoned = {
        rollout.base.release,
        previous.target.release if previous is not None and previous.open else None,
    } - {rollout.target.release}
    newer = [
        release
        for release in abandoned
        if release is not None
        and (rollout.channel_head is None or ident_key(release) > ident_key(rollout.channel_head))
    ]
    added = [
        QuarantinedRelease(release, REPLACED_BY_RESTORE, rollout.proposed_at, by_restore=True)
        for release in sorted(newer, key=ident_key)
        if rollout.find_quarantine_entry(release) is None
    ]
    return dataclasses.replace(
        rollout, quarantine=(*rollout.quarantine, *added)[-ROLLOUT_QUARANTINE_MAX:]
    )


def is_quarantined_by_restore(rollout: Rollout | None, target: RolloutTarget) -> bool:
    """Return whether the target release is quarantined only because of an earlier restore."""
    quarantined = rollout.find_quarantine_entry(target.release) if rollout is not None else None
    return quarantined is not None and quarantined.by_restore
