"""End-to-end test of repairing a failed first deployment and of interrupting a rollout.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them. The
sample application responds with its version and the variable MOOD, such as "one fine".
"""

from __future__ import annotations

import os
import signal

import pytest

from tests.support.lab.deployments import DOMAIN, read_until
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
STARTUP_CHECKS = (
    'die "TLS is not enabled\\n" unless $ENV{TLS};\n'
    'die "the schema is missing\\n" unless $ENV{SCHEMA};\n'
)


def interrupt(ann: Laptop, *args: str) -> str:
    """Press Ctrl-C during the rollout of a command, and return what it prints then."""
    process = ann.start(*args)
    read_until(process, ": updating (")
    os.killpg(process.pid, signal.SIGINT)
    output = process.communicate()[0]
    assert process.returncode == 130, output
    return output


def test_failed_first_deployment_is_repairable_and_rollout_continues_after_ctrl_c(
    ann: Laptop, lab: Lab
) -> None:
    """The application needs two variables to start.

    Setting the first one must not be rolled back, although the application still fails.
    """
    (host,) = lab.boot(1)
    lab.point_dns(DOMAIN, host)
    ann.create("greeter").commit("server.pl", "my $stop", STARTUP_CHECKS + "my $stop")
    assert "TLS is not enabled" in ann.stead(
        "up", *format_host_options([host]), f"--domain={DOMAIN}", code=Exit.SERVICE_FAILED
    )
    failure = ann.stead("set", "TLS=on", code=Exit.SERVICE_FAILED)
    assert "the schema is missing" in failure
    assert "TLS is not enabled" not in failure[failure.index("error: ") :]
    assert "rolling back" not in failure
    ann.stead("set", "SCHEMA=1")
    ann.stead("up")
    assert lab.get(host, DOMAIN) == "one fine"

    # An interrupted variable change or deployment continues on the host, and can be rolled back.
    assert "\n  to roll it back: stead rollback\n" in interrupt(ann, "set", "MOOD=calm")
    until("the change is live", lambda: lab.get(host, DOMAIN) == "one calm", interval_s=0.5)
    ann.commit("server.pl", '"one"', '"two"')
    assert "continues on the hosts" in interrupt(ann, "up")
    ann.stead("rollback")
    assert lab.get(host, DOMAIN) == "one calm"
    # The project uses no depot (package server), so no diagnostic may mention one.
    assert (
        "depot"
        not in lab.run(host, "stead why -n 1000; stead rollout status greeter.default").stdout
    )
    assert "cannot verify" not in lab.run(host, "stead verify 2>&1").stdout


def test_first_deployment_fails_until_its_worker_stays_up(ann: Laptop, lab: Lab) -> None:
    (host,) = lab.boot(1)
    ann.create("greeter", 'healthy-for = "1s"\nbackup-at = "never"\n')
    worker = "[process.worker]\nrun = \"exec perl -e 'sleep 3; die qq(no broker)'\"\n\n"
    ann.commit("habitat/plan.toml", "[service]", f"{worker}[service]")
    assert "no broker" in ann.stead("up", f"--host={host}", code=Exit.SERVICE_FAILED)
    ann.stead("up", code=Exit.SERVICE_FAILED)
    ann.commit("habitat/plan.toml", "sleep 3;", "sleep;")
    ann.stead("up")
