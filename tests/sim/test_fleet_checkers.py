"""Test that each invariant checker of the fleet simulator detects a violation."""

import shutil
from pathlib import Path

import pytest

from tests.support.sim.fleet.checkers import (
    BudgetChecker,
    PackageChecker,
    RegressionChecker,
    Rule,
    ViolationError,
    await_convergence,
    find_obstacle,
)
from tests.support.sim.fleet.fleet import BALANCER, Fleet, simulated_fleet
from tests.support.sim.fleet.operator import FleetOperator

pytestmark = pytest.mark.simulation


def launch(fleet: Fleet, size: int, **policy: object) -> FleetOperator:
    operator = FleetOperator(fleet)
    operator.publish_release()
    policy = {"min_healthy_time": "1s", **policy}
    fleet.balancer.warm_up_s = 1.0
    fleet.load("t/web", strategy="rolling", policy=policy, load_balancers=[BALANCER])
    fleet.add_hosts(size)
    fleet.until_serving()
    return operator


def test_budget_checker_detects_too_many_unavailable_hosts(tmp_path: Path) -> None:
    with simulated_fleet(tmp_path) as fleet:
        # The rollout updates two of three hosts at once, but the checker allows only one.
        operator = launch(fleet, 3, max_unavailable=2)
        BudgetChecker(fleet, max_unavailable=1)
        operator.publish_release()
        with pytest.raises(ViolationError) as violation:
            fleet.wait(30)
        assert violation.value.rule is Rule.BUDGET


def test_package_checker_detects_the_removal_of_a_running_release(tmp_path: Path) -> None:
    with simulated_fleet(tmp_path) as fleet:
        operator = launch(fleet, 1)
        PackageChecker(fleet)
        shutil.rmtree(fleet.hosts[0].root.pkgs / "t/web")
        operator.publish_release()
        with pytest.raises(ViolationError) as violation:
            fleet.wait(30)
        assert violation.value.rule is Rule.PACKAGES


def test_regression_checker_detects_a_change_lost_from_disk(tmp_path: Path) -> None:
    with simulated_fleet(tmp_path) as fleet:
        operator, checker = launch(fleet, 1), RegressionChecker(fleet)
        (host,) = fleet.hosts
        shutil.copytree(host.root.sup, tmp_path / "old")
        operator.configure(host)
        await_convergence(fleet, operator.latest)
        # Record the change as acknowledged, and then restore the disk from before it.
        checker.collect_acknowledgements()

        host.power_off()
        shutil.rmtree(host.root.sup)
        shutil.copytree(tmp_path / "old", host.root.sup)
        host.power_on()
        with pytest.raises(ViolationError) as violation:
            fleet.wait(120)
        assert violation.value.rule is Rule.NO_REGRESSION


def test_a_change_must_take_effect_or_be_reported_as_failed(tmp_path: Path) -> None:
    """`find_obstacle` returns the reason why the fleet has not converged, if there is one."""
    with simulated_fleet(tmp_path) as fleet:
        operator = launch(fleet, 1)
        assert not find_obstacle(fleet, operator.latest)
        # Without the depot (package server), the release neither takes effect nor fails.
        fleet.depot.is_reachable = False
        operator.publish_release(is_bad=True)
        fleet.wait(10)
        assert find_obstacle(fleet, operator.latest)

        # Now the release is tried and reported as failed, which counts as convergence.
        fleet.depot.is_reachable = True
        await_convergence(fleet, operator.latest)
        assert any(process.config["crash"] for process in fleet.processes)
