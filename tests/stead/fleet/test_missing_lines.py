"""Test that an existing fleet gets the safe defaults, or one refusal with all missing lines."""

import json

import pytest

from stead.fleet.implied.complete import complete_file
from stead.fleet.placement import HostSetup, build_declaration
from stead.fleet.ring import RingState
from supervisor.features.fleet.planning_messages import GroupFacts
from tests.support.fleet_planning import GROUP, build_file, build_ring_state
from tests.support.sim.fleet.fleet_files import apply, fleet, refuse
from tests.support.sim.fleet.service import PACKAGE

__all__ = ["fleet"]  # A fixture.

JOB_FILES = {
    "service.toml": f"{PACKAGE['service.toml']}[process.digest]\ncron = '* * * * *'\n",
    "hooks/process-digest": "#!/bin/sh\ntrue\n",
}
FILE = '[hosts]\nh1 = ["web"]\nh2 = ["web"]\n[service.web]\nident = "t/web"\nroles = ["web"]\n'
EACH_HOST = 'jobs = "each-host"\n'


def declare(file):
    return build_declaration(file, RingState.build_empty(""), HostSetup())


def complete(file, state):
    return complete_file(file, build_declaration(file, state, HostSetup()), state, {}).fleet


def count_runs_in_a_minute(fleet):
    before = sum(len(host.start_times("web.digest")) for host in fleet.hosts)
    fleet.wait(60)
    return sum(len(host.start_times("web.digest")) for host in fleet.hosts) - before


@pytest.mark.parametrize(
    ("has_job_on_several_hosts", "jobs"), [(False, "once"), (None, "each-host")]
)
def test_jobs_change_to_once_only_if_none_is_known_to_repeat(has_job_on_several_hosts, jobs):
    groups = {GROUP: GroupFacts(has_job_on_several_hosts=has_job_on_several_hosts)}
    state = build_ring_state(declare(build_file({"jobs": "each-host"})), groups)
    assert complete(build_file(), state).services["web"].spec.jobs == jobs


@pytest.mark.simulation
@pytest.mark.long
def test_a_job_that_runs_on_each_host_needs_a_choice(fleet):
    fleet.publish("t/web/2", JOB_FILES)
    apply(fleet, FILE + EACH_HOST)
    assert count_runs_in_a_minute(fleet) == 2

    (missing,) = json.loads(refuse(fleet, FILE, 6, "--json").stderr)["data"]["lines"]

    assert missing["table"] == "service.web"
    apply(fleet, f"{FILE}{missing['line']}\n")
    fleet.wait(60)
    assert count_runs_in_a_minute(fleet) == 1
    apply(fleet, FILE, "--dry-run")
