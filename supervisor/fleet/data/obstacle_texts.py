"""Tell the operator why a service waits for its data, and what a restore has lost.

A *verdict* says what must happen before the service may start, and `seen` is the situation that has
led to it. A *holder* is another host that has the current data.
"""

from __future__ import annotations

from typing import assert_never

from steadlib.listing import summarize_names
from supervisor.fleet.core.data_reports import TEXT_MAX
from supervisor.fleet.core.data_start_rules import Situation, Verdict
from supervisor.model.backups.tasks import RestorePoint
from supervisor.service.data.guard import DataObstacle


def describe_restore(point: RestorePoint) -> str:
    notes = f"; {summarize_names(point.notes)}" if point.notes else ""
    text = f"restored from {point.describe()}; any later writes are lost{notes}"
    return text[:TEXT_MAX]  # The description is part of a fact.


def format_restore_command(service: str, hostname: str) -> str:
    """Return the command for a restore. `hostname` is empty unless each host has its own data."""
    command = f"stead restore --service {service}"
    return f"{command} --host {hostname}" if hostname else command


def describe_obstacle(
    verdict: Verdict, seen: Situation, problem: str, service: str, hostname: str
) -> DataObstacle | None:
    """Return the obstacle of a verdict. `problem` is the last error of the work that it needs."""
    contents = "empty" if seen.is_empty else "with this host's outdated copy"
    accept = f"to start {contents}: stead --on {hostname} svc accept-data {service}"
    restore = format_restore_command(service, hostname if seen.is_separate else "")
    holders = summarize_names([holder.name for holder in seen.holders])
    match verdict:
        case Verdict.START:
            return None
        case Verdict.SWITCH | Verdict.SET_ASIDE:
            return _describe_work("is switching to other data", problem, f"stead why {service}")
        case Verdict.FETCH:
            is_renamed_here = all(holder.name == hostname for holder in seen.holders)
            undo = "revert the rename" if is_renamed_here else f"give the role back to {holders}"
            advice = f"fix that, or {undo}"
            return _describe_work(f"is copying its data from {holders}", problem, advice)
        case Verdict.RESTORE:
            work = "is restoring its newest backup" if seen.known else "is looking for a backup"
            advice = f"fix that, or choose a backup with {restore}; {accept}"
            return _describe_work(work, problem, advice)
        case Verdict.AWAIT_LEADER | Verdict.AWAIT_CONVERSION | Verdict.AWAIT_SHARE:
            source = "a member" if seen.is_shared else "a leader"
            return DataObstacle(f"is waiting for {source} that has the current data")
        case Verdict.CONVERT | Verdict.NO_PRIMARY:
            return _describe_conversion(verdict, problem)
        case Verdict.SUPERSEDED:
            return DataObstacle("is stopped, because its data has moved on", has_moved=True)
        case Verdict.HELD_ELSEWHERE:
            return _describe_holders(seen, holders, accept)
        case Verdict.COMPARE:
            return DataObstacle("is comparing its data with its backups")
        case Verdict.LOST | Verdict.UNKNOWN_DATA | Verdict.EMPTIED | Verdict.REVERTED:
            return _describe_loss(verdict, seen, restore, accept)
        case _:
            assert_never(verdict)


def _describe_work(work: str, problem: str, advice: str) -> DataObstacle:
    if problem:
        return DataObstacle(f"{work}, which fails: {problem}", advice, needs_operator=True)
    return DataObstacle(work)


def _describe_loss(verdict: Verdict, seen: Situation, restore: str, accept: str) -> DataObstacle:
    reason = "has had data, but no reachable host has it and there is no backup"
    remedy = ", or revert a change of backup-to" if seen.has_backups else ""
    advice = f"start its former host{remedy}; {accept}"
    can_restore = seen.has_backups or seen.has_host_backups
    # The newest backup may already have the emptied directory.
    restore_by_id = f"run {restore} with an ID from stead backup --list"
    if verdict is Verdict.UNKNOWN_DATA:
        reason = "has data on this host that may be outdated, and no reachable host has newer data"
        if can_restore:
            advice = f"start the host with the newer data, or run {restore} --at latest; {accept}"
    elif verdict is Verdict.REVERTED:
        reason = "has data that is older than its own backups, as after a return to a snapshot"
        advice = f"{restore} --at latest; {accept}" if can_restore else accept
    elif verdict is Verdict.EMPTIED:
        reason = "has had data, but all files have been deleted from its data directory"
        advice = f"{restore_by_id if can_restore else 'put the files back'}; {accept}"
    elif seen.is_host_bound:
        reason = "has had data that belongs to its former hosts, and none of them is reachable"
    elif seen.has_begun_move and seen.has_backups:
        reason = "has lost contact with the host from which it was copying its data"
        advice = f"start that host, or run {restore} --at latest"
    elif seen.has_host_backups:
        reason = "has had data, but no reachable host has it"
        advice = f"mount its disk or start its former host, or {restore_by_id}; {accept}"
    return DataObstacle(reason, advice, needs_operator=True)


def _describe_holders(seen: Situation, holders: str, accept: str) -> DataObstacle:
    advice = "start that host, or remove it from the file if it is lost"
    if seen.reachable_holders and (seen.is_host_bound or not seen.is_listed):
        advice = "give the role back, because the data cannot move to this host"
    elif seen.reachable_holders:
        advice = 'give the role to only one host, or replicate with topology = "leader"'
    reason = f"does not start without its data, which is on {holders}"
    return DataObstacle(reason, f"{advice}; {accept}", needs_operator=True)


def _describe_conversion(verdict: Verdict, problem: str) -> DataObstacle:
    if verdict is Verdict.NO_PRIMARY:
        problem = "no single member has stopped as the primary"
    if problem:
        return DataObstacle(f"cannot convert its data: {problem}", is_failure=True)
    return DataObstacle("is converting its data")
