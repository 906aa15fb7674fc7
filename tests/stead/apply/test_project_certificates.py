"""Projects share the certificate authority of a simulated ring, but not their keys."""

import pytest

from supervisor.certificates.core import documents
from supervisor.model.reverse_proxy import PROXY_GROUP
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.isolation import assuming_isolation
from tests.support.sim.fleet.locked_ring import lock, people
from tests.support.sim.fleet.owner_files import BAD, GOOD, apply, build_file, refuse
from tests.support.sim.fleet.owners import is_healthy
from tests.support.sim.fleet.service import CRASHES
from tests.support.sim.fleet.sites import get_certificate_path, serving_sites

__all__ = ["people"]  # A fixture.

pytestmark = [pytest.mark.simulation, pytest.mark.long]
OLD, NEW = (f"https://{name}.test/directory" for name in ("old", "new"))


def build_site(name, ident=GOOD, *, hosts="h1 h2", authority=OLD):
    return build_file(name, ident, hosts=hosts).replace('"none"', f'"{authority}"')


def list_key_holders(fleet, name):
    fleet.wait(20)
    paths = {host.name: get_certificate_path(host, f"{name}.example.org") for host in fleet.hosts}
    return [host for host, path in paths.items() if path.exists()]


def read_authority(fleet):
    record = fleet.hosts[0].internals.records.get(documents.authority_key(PROXY_GROUP))
    return documents.read_authority(record).directory


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet, serving_sites(fleet), assuming_isolation():
        fleet.publish(GOOD)
        fleet.publish(BAD, CRASHES)
        fleet.add_hosts(3)
        fleet.wait(5)
        apply(fleet, "shop", build_site("shop"))
        apply(fleet, "blog", build_site("blog", hosts="h1 h2 h3"))
        yield fleet


def test_a_key_follows_the_hosts_of_its_project(fleet):
    assert list_key_holders(fleet, "shop") == ["h1", "h2"]
    assert list_key_holders(fleet, "blog") == ["h1", "h2", "h3"]
    apply(fleet, "shop", build_site("shop"), "--dry-run")

    # The leaving host still serves after a failed change.
    apply(fleet, "shop", build_site("shop", BAD, hosts="h1 h3"), code=11)
    assert "h2" in list_key_holders(fleet, "shop")

    apply(fleet, "shop", build_site("shop", hosts="h1 h3"))
    assert list_key_holders(fleet, "shop") == ["h1", "h3"]
    apply(fleet, "shop", build_site("shop", hosts="h1 h3"), "--dry-run")


def test_a_key_follows_the_hosts_in_a_locked_ring(fleet, people):
    lock(fleet.hosts[0], people)
    apply(fleet, "shop", build_site("shop", hosts="h1 h3"))
    apply(fleet, "wiki", build_site("wiki", hosts="h1"))
    assert list_key_holders(fleet, "shop") == ["h1", "h3"]
    assert list_key_holders(fleet, "wiki") == ["h1"]


def test_a_key_is_shared_without_isolation_and_restricted_again_with_it(fleet):
    apply(fleet, "shop", build_site("shop").replace("isolate = true", "isolate = false"))
    assert list_key_holders(fleet, "shop") == ["h1", "h2", "h3"]

    apply(fleet, "shop", build_site("shop"))
    assert list_key_holders(fleet, "shop") == ["h1", "h2"]


def test_a_host_that_an_operator_has_added_loses_the_key(fleet):
    run(fleet.hosts[0], "certificate", "hosts", PROXY_GROUP, "shop.example.org", "--for=h1,h2,h3")
    apply(fleet, "shop", build_site("shop"))
    assert list_key_holders(fleet, "shop") == ["h1", "h2"]


def test_only_a_changed_setting_switches_the_shared_authority(fleet):
    assert "shop.example.org" in refuse(fleet, "blog", build_site("blog", authority="internal"))

    apply(fleet, "shop", build_site("shop", authority=NEW))
    assert read_authority(fleet) == NEW

    apply(fleet, "blog", build_site("blog", hosts="h1 h2 h3"))
    apply(fleet, "wiki", build_site("wiki", authority="internal"))
    assert read_authority(fleet) == NEW
    assert all(is_healthy(fleet.hosts[0], owner) for owner in ("shop", "blog", "wiki"))
