"""Random edits of several owners in one ring, and planted bugs that the rules must find."""

import pytest

from stead.apply import file_validation
from supervisor.fleet import publisher
from supervisor.fleet.converger import Converger
from supervisor.fleet.host_setup import HostSetup
from supervisor.fleet.site_restrictions import DeclaredRestrictions
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.service.manager import reconcile_all
from tests.support.sim.fleet.checkers import Rule
from tests.support.sim.fleet.owner_seeds import run_seed

pytestmark = [pytest.mark.simulation, pytest.mark.long]
drive_services = Converger._drive_services


def unload_all_unassigned(converger, view, assigned):
    """Treat the services of other owners like those that an edit has removed."""
    for name in view.host.services.keys() - assigned if view.document.revision > 1 else ():
        if view.host.specs.get(name) is not None and name != WEB_SERVER:
            view.host.specs.remove(name)
            reconcile_all(view.host)
    return drive_services(converger, view, assigned)


# Each bug has a seed that shows it, and the attributes that it replaces.
PLANTED_BUGS = {
    Rule.OTHER_OWNERS: (3, [(Converger, "_drive_services", unload_all_unassigned)]),
    Rule.SHARED_NEEDS: (27, [(HostSetup, "_list_shared_keys", lambda _: set())]),
    Rule.CLOSED_SITE: (9, [(DeclaredRestrictions, "list_required", lambda _: ())]),
    Rule.CONFLICTS: (
        10,
        [
            (file_validation, "find_taken_claims", lambda *_: ()),
            (publisher, "refuse_taken_claims", lambda *_: None),
        ],
    ),
}


@pytest.mark.parametrize("seed", [6, 9, 10, 23])
def test_the_owners_of_a_ring_leave_each_other_alone(seed) -> None:
    error, _ = run_seed(seed)
    assert error is None


@pytest.mark.parametrize("rule", PLANTED_BUGS)
def test_each_rule_finds_its_planted_bug(rule, monkeypatch) -> None:
    seed, replacements = PLANTED_BUGS[rule]
    for replacement in replacements:
        monkeypatch.setattr(*replacement)
    error, _ = run_seed(seed)
    assert error.rule is rule
