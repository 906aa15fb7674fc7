"""The command that an error of `stead apply` suggests works where the user reads it."""

import json
import re
import shlex
from unittest.mock import patch

import pytest

from steadlib.errors import EXIT_DIFFERS
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet_files import apply
from tests.support.sim.fleet.service import CRASHES
from tests.support.sim.fleet.tiers import build_file, declare, fleet, serves

__all__ = ["fleet"]  # Fixtures.
pytestmark = pytest.mark.simulation
GOOD = build_file(declare("web", 'word = "old"', ident="t/web/1"))
CHANGED = GOOD.replace("old", "new")
SUGGESTED_COMMAND = re.compile(r"stead ([^;,()]+)")


def run_suggestion(fleet, words):
    """Run a command. With `--on`, it runs on that host, as it does over SSH.

    A command with a placeholder such as FILE is only parsed.
    """
    if any(word.isupper() for word in words):
        words = [*words, "--help"]
    if words[0] != "--on":
        return fleet.hosts[0].stead(*words)
    (host,) = (host for host in fleet.hosts if host.name == words[1])
    return host.stead(*words[2:])


def crash_new_service(fleet):
    release = fleet.publish("t/db/2", CRASHES)
    return GOOD + declare("db", "port = 5000", ident=str(release))


def lose_host(fleet):
    fleet.hosts[1].power_off()
    fleet.wait(60)
    return CHANGED


def list_unknown_host(fleet):
    return GOOD.replace("h2 =", 'h3 = ["app"]\nh2 =')


def freeze_rollouts(fleet):
    run(fleet.hosts[0], "rollout", "freeze", "web.default", "--message", "a sale")
    return CHANGED


def outlast_wait(fleet):
    return CHANGED.replace('"2s"', '"200s"')


def name_missing_package(fleet):
    return GOOD + declare("other")


@pytest.mark.parametrize(
    "cause_error",
    [
        crash_new_service,
        lose_host,
        list_unknown_host,
        freeze_rollouts,
        outlast_wait,
        name_missing_package,
    ],
)
def test_the_suggested_command_runs(fleet, cause_error):
    apply(fleet, GOOD)
    text = cause_error(fleet)
    with patch("sys.argv", ["stead", "--json"]):  # Errors look for the option there.
        result = fleet.hosts[0].stead("apply", "-", "--json", "--wait=100", stdin=text)
    assert result.returncode != 0
    advice = json.loads(result.stderr.splitlines()[-1])["next"]
    commands = SUGGESTED_COMMAND.findall(advice)
    assert commands, advice
    for command in commands:
        suggested = run_suggestion(fleet, shlex.split(command))
        assert suggested.returncode in (0, EXIT_DIFFERS), suggested.stderr


def test_the_advice_after_a_rollback_deploys_the_release(fleet):
    apply(fleet, GOOD)
    crash_starts = [True]

    def crash_once(process):
        if crash_starts and crash_starts.pop():
            host = next(host for host in fleet.hosts if host.name == process.host)
            fleet.world.after(0.5, lambda: host.exit("web", code=1))

    fleet.on_start.append(crash_once)
    options = re.findall(r"--[a-z-]+", apply(fleet, CHANGED, code=11).stderr.splitlines()[-1])
    apply(fleet, CHANGED, *options)
    assert serves(fleet, "web", word="new")


def test_a_rollback_names_the_release_that_still_serves(fleet):
    apply(fleet, GOOD)
    crashing = build_file(
        declare("web", 'word = "old"', ident=str(fleet.publish("t/web/2", CRASHES)))
    )
    assert re.search(
        r"web 1/\d+ is still serving on 2 of 2", apply(fleet, crashing, code=11).stderr
    )


def test_the_advice_for_an_unconfirmed_removal_removes_the_service(fleet):
    apply(fleet, GOOD + declare("db"))
    options = re.findall(r"--[a-z-]+", apply(fleet, GOOD, code=6).stderr.splitlines()[-1])
    apply(fleet, GOOD, *options)
    assert not any(host.serves("db") for host in fleet.hosts)
