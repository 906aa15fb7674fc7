"""Failover of a scheduled job that runs only on the elected leader of three real hosts."""

from __future__ import annotations

import os
import signal
from contextlib import ExitStack
from pathlib import Path

import pytest

from hart.root import Root
from supervisor.model.lifecycle.job_runs import Run
from supervisor.service.jobs import job
from tests.support.ports import free_port
from tests.support.supervisor.jobs import install_job
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

GROUP = "job.default"


def read_runs(host: RealSupervisor) -> tuple[Run, ...]:
    return job.read_history(host.settings.jobs_dir, "job").runs


def test_new_leader_continues_the_schedule_of_the_killed_leader(tmp_path: Path) -> None:
    """Each scheduled run happens on one host, and the new leader does not repeat earlier runs."""
    with ExitStack() as stack:
        ports = [free_port() for _ in range(3)]
        hosts = []
        for number, port in enumerate(ports):
            root = Root(tmp_path / f"h{number}")
            install_job(root)
            peers = [f"--peer=127.0.0.1:{ports[0]}"] if number else []
            hosts.append(
                stack.enter_context(
                    run_supervisor(
                        root,
                        f"--listen-gossip=127.0.0.1:{port}",
                        *peers,
                        "--http-disable",
                        "--network=local",
                    )
                )
            )
        hosts[0].until(
            "all hosts have joined the ring",
            lambda: all(host.send_command("ring status")["counts"]["alive"] == 3 for host in hosts),
        )
        # The electorate is the set of hosts that vote for a leader.
        hosts[0].send_command(
            "lease electorate",
            group=GROUP,
            hosts=[host.send_command("sup status")["member_id"] for host in hosts],
        )
        for host in hosts:
            host.load("t/job", topology="leader", every="3s")
        hosts[0].until(
            "the job has run twice", lambda: sum(len(read_runs(host)) for host in hosts) >= 2
        )
        (leader,) = [host for host in hosts if read_runs(host)]
        survivors = [host for host in hosts if host is not leader]
        # Kill the holder, the parent process that would otherwise restart the supervisor.
        os.kill(leader.send_command("sup status")["holder_pid"], signal.SIGKILL)
        leader.process.wait(timeout=20)
        old_runs = read_runs(leader)
        survivors[0].until(
            "another host runs the job", lambda: any(read_runs(host) for host in survivors)
        )
        (new_runs,) = [read_runs(host) for host in survivors if read_runs(host)]
        assert new_runs[0].due > old_runs[-1].due
        assert new_runs[0].due - old_runs[-1].due == pytest.approx(3, abs=0.1), (
            "the schedule must keep its interval"
        )
