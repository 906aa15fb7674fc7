"""A scheduled job in leader topology, on three real hosts of which one is lost."""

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
from tests.support.supervisor.jobs import lay
from tests.support.supervisor.real_supervisor import Supervised, supervised

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

GROUP = "job.default"


def runs(host: Supervised) -> tuple[Run, ...]:
    return job.read_history(host.settings.jobs_dir, "job").runs


def test_the_next_leader_goes_on_where_the_lost_one_was(tmp_path: Path) -> None:
    """Each time that is due is run on one host, and none of those that the lost leader has run is
    run again.
    """
    with ExitStack() as stack:
        ports = [free_port() for _ in range(3)]
        hosts = []
        for number, port in enumerate(ports):
            root = Root(tmp_path / f"h{number}")
            lay(root)
            peers = [f"--peer=127.0.0.1:{ports[0]}"] if number else []
            hosts.append(
                stack.enter_context(
                    supervised(
                        root,
                        f"--listen-gossip=127.0.0.1:{port}",
                        *peers,
                        "--http-disable",
                        "--network=local",
                    )
                )
            )
        hosts[0].until(
            "all know all",
            lambda: all(host.ask("ring status")["counts"]["alive"] == 3 for host in hosts),
        )
        hosts[0].ask(
            "lease electorate",
            group=GROUP,
            hosts=[host.ask("sup status")["member_id"] for host in hosts],
        )
        for host in hosts:
            host.load("t/job", topology="leader", every="3s")
        hosts[0].until("it has run twice", lambda: sum(len(runs(host)) for host in hosts) >= 2)
        (leader,) = [host for host in hosts if runs(host)]
        left = [host for host in hosts if host is not leader]
        os.kill(leader.ask("sup status")["holder_pid"], signal.SIGKILL)
        leader.process.wait(timeout=20)
        before = runs(leader)
        left[0].until("another host runs it", lambda: any(runs(host) for host in left))
        (after,) = [runs(host) for host in left if runs(host)]
        assert after[0].due > before[-1].due
        assert after[0].due - before[-1].due == pytest.approx(3, abs=0.1), (
            "it goes on in the same beat"
        )
