"""Test that a host's view of the packages refuses names that match nothing."""

import json

from tests.support.sim.fleet.fleet_files import apply, fleet, refuse
from tests.support.sim.fleet.service import PACKAGE

__all__ = ["fleet"]  # A fixture.

JOB_FILES = {
    "service.toml": f"{PACKAGE['service.toml']}[process.digest]\ncron = '* * * * *'\n",
    "hooks/process-digest": "#!/bin/sh\ntrue\n",
}
FILE = '[hosts]\nh1 = ["web"]\nh2 = ["web"]\n[service.web]\nident = "t/web"\nroles = ["web"]\n'


def test_a_job_runs_on_its_host_and_cannot_lose_it(fleet):
    fleet.publish("t/web/2", JOB_FILES)
    mistakes = 'run_on = { digest = ["h3"], digets = ["h1"] }\npublish = ["9999=any"]\n'
    error = json.loads(refuse(fleet, FILE + mistakes, 3, "--dry-run", "--json").stderr)
    assert len(error["data"]["mistakes"]) == 3

    text = FILE + 'run_on.digest = ["h2"]\n'
    apply(fleet, text)
    fleet.wait(60)
    assert [bool(host.start_times("web.digest")) for host in fleet.hosts] == [False, True]
    refuse(fleet, text.replace('h2 = ["web"]', "h2 = []"), 3, "--yes")


def test_config_apply_counts_the_hosts_of_a_group_that_takes_turns(fleet):
    apply(fleet, FILE)
    apply(fleet, FILE + '[config."web.default"]\nword = "first"')
    arguments = ("config", "apply", "web.default", "word=second", "--json", "--wait=600")
    result = json.loads(fleet.hosts[0].stead(*arguments).stdout)
    assert "change" in result
    counts = {
        "hosts": 2,
        "accepted": 2,
        "rendered": 2,
        "failed": [],
        "superseded": [],
        "silent": [],
    }
    assert {key: result[key] for key in counts} == counts


def test_settings_for_an_unreadable_package_need_confirmation(fleet):
    text = FILE.replace("t/web", "t/later")
    refuse(fleet, text + '[config."web.default"]\nwrod = "a"', 6)
    refuse(fleet, text + 'run_on.digets = ["h1"]', 6)
    apply(fleet, text, "--wait=60", code=7)  # It has no names, and the hosts report the package.
    apply(fleet, text + '[config."web.default"]\nword = "a"', "--yes", "--wait=0")
