"""Tell the operator why a host cannot use the share on which a service keeps its files."""

from __future__ import annotations

from typing import assert_never

from msgspec.structs import replace

from steadlib.listing import summarize_names
from supervisor.fleet.core.shared_data_rules import Fault, Probe, Sharing, Step, may_give_up
from supervisor.service.data.guard import DataObstacle


def describe_step(step: Step, seen: Sharing, mount_point: str, accept: str) -> DataObstacle | None:
    """Return what keeps the service off the share. `accept` is the command for a lost share."""
    probe = seen.probe or Probe()
    match step:
        case Step.LOCAL | Step.IDLE | Step.USE | Step.MOVE_OUT:
            return None
        case Step.AWAIT_FOUNDER if stuck := _list_stuck_witnesses(seen):
            reason = f"is waiting for {summarize_names(stuck)} to begin using {mount_point}"
            return _refuse(reason, "repair that host")
        case Step.CHECK | Step.ATTACH | Step.AWAIT_FOUNDER:
            return DataObstacle(f"is checking with its other hosts that they share {mount_point}")
        case Step.MOVE_IN:
            return DataObstacle(f"is moving its files to {mount_point}")
        case Step.AWAIT_HOLDER:
            holders = summarize_names(seen.awaited_holders)
            reason = f"is waiting for {holders} to move its files to {mount_point}"
            reports = [peer.report for peer in seen.peers if peer.name in seen.awaited_holders]
            if any(report is None or not report.is_stuck for report in reports):
                return DataObstacle(reason)
            return _refuse(reason, "repair that host, or remove it from the file if it is lost")
        case Step.CLOSED | Step.LEAVE:
            return DataObstacle(f"is stopped, because its files are leaving {mount_point}")
        case Step.DISAGREE:
            others = summarize_names([peer.name for peer in seen.list_witnesses(has_found=False)])
            return _refuse(
                f"has another share at {mount_point} than {others}", "mount the same on all hosts"
            )
        case Step.REFUSE_DATABASE:
            return describe_database(probe, mount_point)
        case Step.REFUSE:
            fault = _describe_fault(probe, mount_point)
            if may_give_up(seen) and not seen.attached_peers:
                return replace(
                    fault, next_step=f"{fault.next_step}; if the share is lost: {accept}"
                )
            return fault
        case _:
            assert_never(step)


def _list_stuck_witnesses(seen: Sharing) -> list[str]:
    witnesses = seen.list_witnesses(has_found=True)
    return [peer.name for peer in witnesses if peer.report and peer.report.is_stuck]


def describe_database(probe: Probe, mount_point: str) -> DataObstacle:
    return _refuse(
        f"has the SQLite database {probe.database} on {mount_point}, so only one host runs it",
        "move its data to a database server and delete the file, or remove shared-data",
    )


def _describe_fault(probe: Probe, mount_point: str) -> DataObstacle:
    match probe.fault:
        case Fault.UNMOUNTED:
            return _refuse(
                f"needs a share at {mount_point}, where nothing is mounted",
                "mount it, and list it in /etc/fstab",
            )
        case Fault.FOREIGN:
            return _refuse(
                f"has another share at {mount_point} than the one with its files",
                "mount that share",
            )
        case Fault.HUNG:
            return _refuse(
                f"needs {mount_point}, which does not respond", "check its server and the network"
            )
        case Fault.SQUASHED:
            return _refuse(
                f"needs {mount_point}, on which root cannot create files and set their owners",
                "export it with no_root_squash and sec=sys",
            )
        case Fault.NEEDS_ROOT:
            return _refuse(f"needs root to use {mount_point}", "run Stead as root")
        case Fault.FAILING | None:
            return _refuse(
                f"cannot use {mount_point}: {probe.error}", "repair the share, or mount it again"
            )
        case _:
            assert_never(probe.fault)


def _refuse(reason: str, advice: str) -> DataObstacle:
    return DataObstacle(reason, advice, needs_operator=True)
