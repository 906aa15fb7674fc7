"""The fleet file beside a stead.toml takes that project's services over, in a simulated ring."""

import pytest

from steadlib.errors import ErrorCode, SteadError
from steadlib.messages import to_plain
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.messages import PublishFleet
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.site_access import NETWORKS_KEY
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.isolation import assuming_isolation
from tests.support.sim.fleet.owner_files import (
    BAD,
    GOOD,
    NEWER,
    apply,
    build_file,
    list_processes,
    read_rules,
    read_versions,
)
from tests.support.sim.fleet.owners import list_problems, read_state
from tests.support.sim.fleet.service import CRASHES
from tests.support.sim.fleet.sites import serving_sites

pytestmark = [pytest.mark.simulation, pytest.mark.long]
environ = fleet_files.environ
RESTRICTED = 'allow-from = ["192.0.2.0/24"]'


@pytest.fixture
def ring(tmp_path, monkeypatch, environ):
    """Yield a ring with the project `shop`, in the directory of its stead.toml."""
    with simulated_fleet(tmp_path) as fleet, serving_sites(fleet), assuming_isolation():
        fleet.publish(GOOD)
        fleet.publish(BAD, CRASHES)
        fleet.publish(NEWER)
        fleet.add_hosts(3)
        fleet.wait(5)
        apply(fleet, "shop", build_file("shop", keys=RESTRICTED))
        (tmp_path / "stead.toml").write_text('name = "shop"\nhosts = ["root@h1"]\n')
        monkeypatch.chdir(tmp_path)
        fleet_files.create_token(fleet, environ)
        yield fleet


def test_the_owner_changes_without_a_restart(ring):
    apply(ring, "blog", build_file("blog", hosts="h2 h3"))
    processes = {name: list_processes(ring, name) for name in ("shop", "blog", WEB_SERVER)}
    declaration = read_state(ring.hosts[0], "shop").declaration

    fleet_files.apply(ring, build_file("shop", keys=RESTRICTED), "--yes")

    ring.wait(60)
    assert {name: list_processes(ring, name) for name in processes} == processes
    assert read_rules(ring, "shop")[NETWORKS_KEY] == ["192.0.2.0/24"]
    for owner in (FLEET_FILE, "blog"):
        assert list_problems(ring.hosts[0], owner) == []
    apply(ring, "shop", build_file("shop", NEWER, keys=RESTRICTED), code=6)
    fields = {"declaration": to_plain(declaration), "expected_revision": 0, "groups": {}}
    with pytest.raises(SteadError) as caught:
        ring.hosts[1].send_command(PublishFleet.command_name(), **fields)
    assert caught.value.error_code == ErrorCode.IN_FLEET


def test_the_fleet_updates_and_removes_what_it_has_taken_over(ring):
    fleet_files.apply(ring, build_file("shop", NEWER, keys=RESTRICTED), "--yes")
    assert read_versions(ring, "shop") == {NEWER}
    fleet_files.apply(ring, build_file("api"), "--yes")
    ring.wait(60)
    assert read_versions(ring, "shop") == set()


@pytest.mark.parametrize(
    ("text", "options", "code"),
    [
        (build_file("shop", keys=RESTRICTED), ["--dry-run"], 12),
        (build_file("shop", keys=RESTRICTED), [], 6),
        (build_file("shop", keys='binds = ["db:absent.default"]'), ["--yes"], 3),
    ],
)
def test_a_dry_run_or_a_refusal_leaves_the_project_its_services(ring, text, options, code):
    fleet_files.apply(ring, text, *options, code=code)
    assert read_state(ring.hosts[0], FLEET_FILE).revision == 0
    apply(ring, "shop", build_file("shop", NEWER, keys=RESTRICTED))


def test_a_project_whose_change_has_failed_is_not_taken_over(ring):
    apply(ring, "shop", build_file("shop", BAD, keys=RESTRICTED), code=11)
    fleet_files.apply(ring, build_file("shop", keys=RESTRICTED), "--yes", code=6)
    assert read_state(ring.hosts[0], FLEET_FILE).revision == 0
