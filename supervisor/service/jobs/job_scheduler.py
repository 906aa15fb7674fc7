"""Start the runs of a scheduled job when they become due.

lifecycle/job_runs.py decides which run is due and what to do about it. Each decision is saved in
the job's run history before it is executed. If only one member runs the job, a run is also claimed
in the ring before it starts, so that the next member neither repeats nor misses a run (see
lifecycle/job_claim.py). That member is the group's leader or, without one, the first reachable
host that has the job. The latter needs no majority, so each side of a partition has one.

While a service is renamed, each name respects the other's claims, and the new one runs a job only
once no host has it under the former name.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from hart.runtime.processes import get_process_name
from steadlib.errors import ConflictError, FormatError, SteadError
from steadlib.schedules.schedule import Schedule, due_after
from supervisor.base import clock
from supervisor.base.condition import wait_for_event
from supervisor.model.groups.census import REACHABLE
from supervisor.model.groups.jobs import JobReport, all_jobs
from supervisor.model.lifecycle import job_claim, job_runs
from supervisor.model.lifecycle.events import Event, ServiceEvent
from supervisor.model.lifecycle.job_claim import JobClaim
from supervisor.model.lifecycle.job_outcome import JobOutcome
from supervisor.model.lifecycle.job_runs import JobAction, JobLeadership, JobVerdict, Run
from supervisor.model.spec.spec import JobMode, ServiceGroup, Topology
from supervisor.ring import permits

if TYPE_CHECKING:
    from supervisor.service.instance import Service
    from supervisor.service.jobs.job import Job

# The maximum interval between schedule checks, since the system clock may be adjusted.
SCHEDULE_POLL_S: Final = 30.0
# A renamed job makes up for a run that became due this recently, while neither name had the job.
RENAME_GAP_S: Final = 600.0


class Scheduler:
    """The scheduler of one job.

    `blocked_reason` explains why no runs are starting even though the job is enabled.
    """

    def __init__(self, service: Service, job: Job) -> None:
        self._service, self._host, self._job = service, service.host, job
        self.blocked_reason = ""
        self._wakeup = asyncio.Event()
        self._jitter_share = 0.0  # The next run's delay, as a share of the schedule's jitter.
        # When the clock was first seen to be behind the last handled due time.
        self._clock_behind_since: float | None = None
        # The group's leader, and when it was first seen as leader.
        self._leader = ""
        self._leader_since = 0.0
        self._claimed_due_at = 0.0  # The due time of the last run that this host claimed.
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        if self._task is None or self._task.done():
            self._choose_jitter()
            self._task = self._service.error_boundary.spawn(self._run_schedule, "schedule")
        self.wake()

    def wake(self) -> None:
        self._wakeup.set()

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            self._task = None

    @property
    def next_run_at(self) -> float | None:
        """The time at which the next run is due, or None if it is unknown."""
        spec = self._service.spec
        if spec.schedule is None or not spec.should_run or self._service.is_unloading:
            return None
        with suppress(FormatError):
            last_handled = job_runs.get_last_handled(self._job.history, clock.wall())
            return due_after(spec.schedule, last_handled) + self._jitter_s
        return None

    def _choose_jitter(self) -> None:
        schedule = self._service.spec.schedule
        self._jitter_share = self._host.random_source.random() if schedule is not None else 0.0

    @property
    def _jitter_s(self) -> float:
        schedule = self._service.spec.schedule
        return schedule.jitter_s * self._jitter_share if schedule is not None else 0.0

    async def _run_schedule(self) -> None:
        while True:
            self._wakeup.clear()
            remaining_s = await self._begin_due_run()
            # Keep the wait short, because the system clock may be adjusted.
            await wait_for_event(self._wakeup, min(remaining_s, SCHEDULE_POLL_S))

    async def _begin_due_run(self) -> float:
        """Start a run if one is due, and return the seconds until the next check."""
        service = self._service
        schedule = service.spec.schedule
        now = clock.wall()
        if (
            schedule is None
            or not service.spec.should_run
            or service.is_unloading
            or service.job_holds
            or self._host.shutdown_reason
            or not self._job.is_recovered
        ):
            return SCHEDULE_POLL_S
        leadership = self._read_leadership()
        history = self._job.history
        try:
            verdict = job_runs.decide(
                schedule,
                history,
                busy=self._job.is_busy,
                now=now,
                jitter_s=self._jitter_s,
                leadership=leadership,
                behind_s=self._measure_clock_lag(now),
            )
        except FormatError as error:
            self._set_blocked_reason(
                f"cannot schedule the job: {error.thing} {error.cause}; {error.next}"
            )
            return SCHEDULE_POLL_S
        if leadership is not None and verdict.action is JobAction.RUN and not service.can_begin_run:
            # A claimed run would be lost if the service left this host, or got another name.
            if self._has_unstarted_claim() and self._is_being_renamed():
                await self._claim(job_runs.get_last_handled(history, now))  # This withdraws it.
            reason = "a run is due but is waiting for its service"
            next_check_at = now + job_runs.LEADER_POLL_S
            verdict = JobVerdict(JobAction.WAIT, next_check_at, reason, is_delayed=True)
        self._set_blocked_reason(verdict.reason if verdict.is_delayed else "")
        # `verdict.at` is the due time of the run or, for WAIT, the time of the next check.
        if verdict.action is JobAction.WAIT:
            return max(0.0, verdict.at - now)
        # A run that is already queued was claimed when it entered the queue.
        will_start_run = (
            verdict.action in (JobAction.RUN, JobAction.QUEUE, JobAction.REPLACE)
            and not history.queued_due_at
        )
        if leadership is not None and will_start_run and verdict.at != self._claimed_due_at:
            await self._claim(verdict.at)
            # Decide again, because the state may have changed during the claim.
            return 0.0 if verdict.at == self._claimed_due_at else job_runs.LEADER_POLL_S
        return self._execute_verdict(schedule, verdict, now)

    def _execute_verdict(self, schedule: Schedule, verdict: JobVerdict, now: float) -> float:
        """Save and execute a decision, and return the seconds until the next check."""
        service = self._service
        history = job_runs.apply_verdict(schedule, self._job.history, verdict, now)
        if verdict.action in (JobAction.RUN, JobAction.REPLACE):
            for run in history.runs:
                # The new run replaces one that has not started yet.
                if run.outcome is JobOutcome.REQUESTED:
                    history = history.update_run(
                        run.id,
                        outcome=JobOutcome.NOT_RUN,
                        because="replaced by the next run",
                        ended_at=now,
                    )
            history = history.add(Run(id=os.urandom(8).hex(), asked_at=now, due=verdict.at))
        try:
            self._job.save_or_raise(history)
        except SteadError:
            return SCHEDULE_POLL_S
        self._choose_jitter()
        if verdict.action is JobAction.RUN:
            service.send(Event.WANTED_UP, verdict.reason)
        elif verdict.action is JobAction.REPLACE:
            service.post(ServiceEvent(event=Event.RESTART, reason=verdict.reason))
        else:
            self._host.journal.write("job", service.name, f"{verdict.action}: {verdict.reason}")
            self._host.sync.service_changed(immediately=False)  # A failure may be outdated now.
        return 0.0

    def _measure_clock_lag(self, now: float) -> float:
        """Return how long the clock has been behind the last handled due time."""
        # `anchor` is the last handled due time.
        if self._job.history.anchor <= now:
            self._clock_behind_since = None
            return 0.0
        if self._clock_behind_since is None:
            self._clock_behind_since = clock.now()
        return clock.now() - self._clock_behind_since

    def _set_blocked_reason(self, reason: str) -> None:
        if reason != self.blocked_reason:
            self.blocked_reason = reason
            self._host.journal.write("job", self._service.name, reason or "scheduling has resumed")
            self._host.changed.notify_all()

    # --- Jobs that only one member runs

    def _read_leadership(self) -> JobLeadership | None:
        """Return the job's leadership and claim state, or None if every member runs the job."""
        host, spec = self._host, self._service.spec
        group, own_id = spec.service_group, host.sys.member_id
        if spec.topology is Topology.LEADER:
            leader, _ = host.leases.leader(group) or ("", 0)
            is_leader = host.leases.token(group) is not None and host.leases.has_quorum(group)
            no_leader_reason = (
                "the other voting members are unreachable"
                if leader
                else host.leases.explain_no_leader(group)
            )
        elif spec.jobs is JobMode.ONCE and host.ring.departure_reason:
            if not host.ring.had_peers:
                return None
            leader, is_leader, no_leader_reason = "", False, "this host has left the ring"
        elif spec.jobs is JobMode.ONCE and permits.lacks_permit(host.ring, str(group)):
            leader, is_leader = "", False
            no_leader_reason = permits.explain_missing_permit(host.ring, str(group))
        elif spec.jobs is JobMode.ONCE:
            leader = self._choose_runner() if host.sync.is_initial_sync_complete else ""
            if leader and self._has_unstarted_claim():
                leader = own_id  # The other hosts skip a run that this one has claimed.
            is_leader = leader == own_id
            no_leader_reason = "this host has not received the state of the other hosts yet"
        else:
            return None
        if former := self._find_former_owner():
            leader, is_leader, no_leader_reason = "", False, f"{former} still has the job"
        if leader != self._leader:
            self._leader = leader
            self._leader_since = clock.now()
        claim = self._read_latest_other_claim()
        other_leader_name = ""
        if leader and leader != own_id:
            other_leader_name = host.leases.get_member_name(bytes.fromhex(leader))
        leader_s = clock.now() - self._leader_since
        return JobLeadership(
            is_leader=is_leader,
            claimed_due_at=claim.due_at,
            claimed_by=claim.host_name,
            leader=other_leader_name,
            leader_tenure_s=leader_s,
            no_leader_reason=no_leader_reason,
            running_on=self._find_other_running_host() if is_leader else "",
        )

    def _find_former_owner(self) -> ServiceGroup | None:
        """Return the group from which this one is being renamed, while it still has the job."""
        renames = self._host.replacements.list_renames()
        formers = (item.former for item in renames if item.new == self._service.spec.service_group)
        return next((group for group in formers if self._read_reachable_jobs(group)), None)

    def _is_being_renamed(self) -> bool:
        group = self._service.spec.service_group
        return any(item.former == group for item in self._host.replacements.list_renames())

    def _read_claims_under_other_names(self) -> list[JobClaim]:
        group, process = self._service.spec.service_group, get_process_name(self._service.name)
        renames = self._host.replacements.list_renames()
        others = [item.former for item in renames if item.new == group]
        others += [item.new for item in renames if item.former == group]
        keys = (job_claim.claim_key(other, process) for other in others)
        return [job_claim.read(self._host.records.get(key)) for key in keys]

    def _read_latest_other_claim(self) -> JobClaim:
        """Return the latest claim, apart from those that this job's history already records."""
        claims = self._read_claims_under_other_names()
        claim = job_claim.read(self._host.records.get(self._claim_key))
        if claim.member_id != self._host.sys.member_id:
            claims.append(claim)
        return max(claims, key=lambda item: item.due_at, default=JobClaim())

    def choose_first_anchor(self) -> float:
        """Return the time after which a new job's runs are due. A rename loses none of them."""
        now, claims = clock.wall(), self._read_claims_under_other_names()
        if last_due_at := max((claim.due_at for claim in claims), default=0.0):
            return min(now, max(last_due_at, now - RENAME_GAP_S))
        return now

    @property
    def has_one_runner(self) -> bool:
        spec = self._service.spec
        return spec.topology is Topology.LEADER or spec.jobs is JobMode.ONCE

    def _find_other_running_host(self) -> str:
        """Return the name of a former runner whose run has not finished, or ""."""
        for member_id, job in self._read_reachable_jobs(self._service.spec.service_group).items():
            if job.is_running and member_id != self._host.sys.member_id:
                return self._host.leases.get_member_name(bytes.fromhex(member_id))
        return ""

    def _read_reachable_jobs(self, group: ServiceGroup) -> dict[str, JobReport]:
        """Return what the reachable hosts have published about a group's job, by member ID."""
        host, process = self._host, get_process_name(self._service.name)
        return {
            member.id.hex(): job
            for member, job in all_jobs(host.records, host.ring.members)
            if (job.group, job.process) == (group, process) and member.health in REACHABLE
        }

    def has_run_elsewhere_since(self, run: Run) -> bool:
        """Return whether another host has claimed a later run than this one."""
        if not self.has_one_runner:
            return False
        claim = job_claim.read(self._host.records.get(self._claim_key))
        return claim.member_id != self._host.sys.member_id and claim.due_at > run.asked_at

    def _choose_runner(self) -> str:
        """Return the member ID of the host that runs the job for a group without a leader."""
        host, group = self._host, self._service.spec.service_group
        candidates = {host.sys.member_id, *self._read_reachable_jobs(group)}
        serving = {member.sys.member_id for member in host.census.serving_members(group)}
        return min(candidates & serving or candidates)

    @property
    def _claim_key(self) -> str:
        return job_claim.claim_key(
            self._service.spec.service_group, get_process_name(self._service.name)
        )

    def _has_unstarted_claim(self) -> bool:
        claim = job_claim.read(self._host.records.get(self._claim_key))
        last_handled = job_runs.get_last_handled(self._job.history, clock.wall())
        return claim.member_id == self._host.sys.member_id and claim.due_at > last_handled

    async def _claim(self, due: float) -> None:
        """Announce to the ring that this host will execute the run, before starting it."""
        host = self._host
        claim = JobClaim(due_at=due, member_id=host.sys.member_id, host_name=host.sys.hostname)
        try:
            await host.ring.put(self._claim_key, job_claim.encode_claim(claim), expect=None)
        except ConflictError:
            return  # Another host has claimed the run.
        except (SteadError, OSError) as error:
            self._set_blocked_reason(
                f"a run is due but cannot be announced to the other hosts: {error}"
            )
            return
        # Wait until any competing claim has arrived, and then check which claim has won.
        await asyncio.sleep(host.ring.propagation_s)
        if job_claim.read(host.records.get(self._claim_key)) == claim:
            self._claimed_due_at = due
