"""Random series of fleet files, and planted bugs that their rules must find."""

from random import Random

import pytest

from hart.toml import loads
from stead.files.aws_roles import AWS_KEYS
from stead.files.fleet_file import FLEET_KEYS, PLACEMENT_KEYS, TABLES
from stead.plan.fleet_plan import FleetPlan
from supervisor.cluster.rollout.declared import DeclaredSpecs
from supervisor.fleet.core.change import StepProgress
from supervisor.fleet.spec_switching import DeclaredServices
from supervisor.model.spec.spec import SPEC_KEYS
from supervisor.model.spec.update_policy import POLICY_KEYS
from tests.support.sim.fleet.checkers import Rule
from tests.support.sim.fleet.file_generator import FileEditor
from tests.support.sim.fleet.file_seeds import describe_failure, run_seed
from tests.support.sim.fleet.fleet import simulated_fleet

pytestmark = pytest.mark.simulation
PLANTED_BUGS = {
    # A rollout switches the release and the configuration, but not the spec.
    Rule.WHOLE_CHANGE: (DeclaredServices, "switch", DeclaredSpecs.switch),
    Rule.WHOLE_FLEET: (StepProgress, "must_return", False),
}


# The keys that no generated file has.
OMITTED_KEYS = {
    *("run_once", "private_network"),  # A file cannot set these.
    "private-network",  # Only the seeds that kill the command after each step set it.
    # These need a real kernel, or files beside the fleet file.
    *("config_from", "certificates-trust"),
    # These need a real endpoint, or have their own simulations.
    *("load_balancers", "alarms", "error_counter"),
    # The command resolves these before it plans, so no supervisor sees them.
    *("plan", "origin", "builder", "public-packages"),
    "addresses",  # Only the setup of SSH hosts reads it.
    "operators",  # The seeds of lock_scenario.py change the lock by command.
}


def test_the_generator_uses_every_key(tmp_path) -> None:
    keys, files = set(), []
    with simulated_fleet(tmp_path) as fleet:
        fleet.add_hosts(3)
        editor = FileEditor(fleet, Random(1), has_operator=True, uses_all_keys=True)
        files.append(editor.create_file())
        for _ in range(200):
            files.append(editor.edit(files[-1]))
    for file in files:
        document = loads(file.render(), thing="file")
        keys.update(document, document["fleet"], *document.get("secret", {}).values())
        for role in document["role"].values():
            keys.update(role, role.get("aws", ()))
        for service in document["service"].values():
            keys.update(service, service["update"])
    known = {*TABLES, *FLEET_KEYS, *SPEC_KEYS, *PLACEMENT_KEYS, *POLICY_KEYS, *AWS_KEYS}
    assert known - keys == OMITTED_KEYS


def test_a_change_survives_a_fault() -> None:
    assert describe_failure(0, has_faults=True) == ""


@pytest.mark.long
@pytest.mark.parametrize("seed", [29, 50, 51, 61, 76, 116, 128, 148, 225, 258])
def test_a_history_that_has_once_failed_breaks_no_rule(seed) -> None:
    assert describe_failure(seed, has_faults=True) == ""


@pytest.mark.long
@pytest.mark.parametrize("seed", [2, 3, 6, 63, 73, 80, 88])
def test_a_series_of_files_equals_its_last_good_one(seed) -> None:
    assert describe_failure(seed, has_faults=False) == ""


@pytest.mark.long
@pytest.mark.parametrize("rule", PLANTED_BUGS)
def test_each_rule_finds_its_planted_bug(rule, monkeypatch) -> None:
    monkeypatch.setattr(*PLANTED_BUGS[rule])
    errors = (run_seed(seed, has_faults=False)[0] for seed in range(10))
    assert any(getattr(error, "rule", None) is rule for error in errors)


@pytest.mark.long
@pytest.mark.parametrize("seed", [*range(8), 138, 240])
def test_a_command_that_is_killed_after_any_step_has_written_only_its_plan(seed) -> None:
    assert describe_failure(seed, has_faults=True, kills_at_steps=True) == ""


@pytest.mark.long
@pytest.mark.parametrize("hidden_action", ["add", "start"])
def test_a_write_that_the_plan_has_not_shown_is_found(hidden_action, monkeypatch) -> None:
    list_lines = FleetPlan.list_lines

    def hide_lines(plan):
        return [line for line in list_lines(plan) if line.action != hidden_action]

    monkeypatch.setattr(FleetPlan, "list_lines", hide_lines)
    error, _ = run_seed(0, has_faults=True, kills_at_steps=True)
    assert error.rule is Rule.ONLY_THE_PLAN
