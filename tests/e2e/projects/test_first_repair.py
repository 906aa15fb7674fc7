"""A first deployment with two faults, and commands that are interrupted during a rollout."""

from __future__ import annotations

import os
import signal

import pytest

from tests.support.lab.deployments import DOMAIN, read_until
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
FAULTS = (
    'die "TLS is not enabled\\n" unless $ENV{TLS};\n'
    'die "the schema is missing\\n" unless $ENV{SCHEMA};\n'
)


def interrupt(ann: Laptop, *words: str) -> str:
    """Press Ctrl-C during the rollout of a command, and return what it prints then."""
    process = ann.start(*words)
    read_until(process, ": updating (")
    os.killpg(process.pid, signal.SIGINT)
    output = process.communicate()[0]
    assert process.returncode == 130, output
    return output


def test_a_first_deployment_is_repaired_step_by_step_and_a_rollout_outlives_its_command(
    ann: Laptop, hosts: Lab
) -> None:
    (host,) = hosts.boot(1)
    hosts.point(DOMAIN, host)
    ann.create("greeter").commit("server.pl", "my $stop", FAULTS + "my $stop")
    assert "TLS is not enabled" in ann.stead("up", *naming([host]), f"--domain={DOMAIN}", code=11)
    failure = ann.stead("set", "TLS=on", code=11)
    assert "the schema is missing" in failure
    assert "TLS is not enabled" not in failure
    assert "rolling back" not in failure
    ann.stead("set", "SCHEMA=1")
    ann.stead("up")
    assert hosts.get(host, DOMAIN) == "one fine"

    assert "\n  to roll it back: stead rollback\n" in interrupt(ann, "set", "MOOD=calm")
    until("the change is live", lambda: hosts.get(host, DOMAIN) == "one calm")
    ann.commit("server.pl", '"one"', '"two"')
    assert "continues on the hosts" in interrupt(ann, "up")
    ann.stead("rollback")
    assert hosts.get(host, DOMAIN) == "one calm"
    assert (
        "depot"
        not in hosts.run(host, "stead why -n 1000; stead deploy status greeter.default").stdout
    )
    assert "cannot verify" not in hosts.run(host, "stead verify 2>&1").stdout
