"""Tests that only one leader of a group is ever told to create its data."""

import pytest

from tests.support.sim.fleet.fleet import simulated_fleet

pytestmark = [pytest.mark.simulation]
INIT = {"hooks/init": "#!/bin/sh\n# GROUP_FOUNDER\ntrue\n"}


@pytest.fixture
def fleet(tmp_path):
    """Yield four hosts, of which the first three are electors."""
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("acme/web/1.0", INIT)
        fleet.add_hosts(4)
        fleet.wait(10)
        assert (
            fleet.hosts[0].stead("lease", "electorate", "web.default", "h1", "h2", "h3").returncode
            == 0
        )
        fleet.wait(5)
        yield fleet


def load(*hosts):
    for host in hosts:
        host.load("acme/web", wait_s=0, topology="leader")


def give_data(host):
    (host.settings.root.service("web") / "data/store").mkdir(parents=True)


def list_answers(fleet):
    """Return the value of GROUP_FOUNDER for each run of the init hook."""
    starts = [start for host in fleet.hosts for start in host.holder.starts["web", "init"]]
    return sorted(start.env["GROUP_FOUNDER"] for start in starts)


def test_empty_hosts_have_one_founder_and_start_once(fleet):
    load(*fleet.hosts)
    fleet.until_serving()
    assert list_answers(fleet) == ["no", "no", "no", "yes"]


def test_an_unreachable_elector_is_not_empty_although_it_was(fleet):
    fleet.isolate(fleet.hosts[0])
    load(*fleet.hosts)
    fleet.wait(120)
    assert list_answers(fleet) == []
    fleet.heal()
    fleet.until_serving()
    assert list_answers(fleet).count("yes") == 1


def test_a_founder_that_is_cut_off_has_no_successor(fleet):
    load(*fleet.hosts)
    fleet.step_until("a host creates the data", lambda: list_answers(fleet))
    fleet.isolate(next(host for host in fleet.hosts if host.holder.starts["web", "init"]))
    fleet.wait(120)
    assert list_answers(fleet) == ["yes"]


def test_empty_hosts_wait_for_an_elector_that_has_data_but_no_service(fleet):
    give_data(fleet.hosts[0])
    load(*fleet.hosts[1:])
    fleet.wait(120)
    assert list_answers(fleet) == []
    load(fleet.hosts[0])
    fleet.until_serving()


def test_empty_electors_do_not_replace_the_data_of_another_member(fleet):
    give_data(fleet.hosts[3])
    load(fleet.hosts[3])
    fleet.wait(10)
    load(*fleet.hosts[:3])
    fleet.wait(120)
    assert "yes" not in list_answers(fleet)


def test_a_new_member_learns_that_a_stopped_or_unreachable_one_has_served(fleet):
    fleet.publish("acme/queue/1.0", {"hooks/init": "#!/bin/sh\n# GROUP_HAS_SERVED\ntrue\n"})
    first, *others = fleet.hosts

    def ask(host):
        fleet.wait(60)
        host.load("acme/queue")
        answer = host.holder.starts["queue", "init"][-1].env["GROUP_HAS_SERVED"]
        assert host.stead("svc", "unload", "queue").returncode == 0
        return answer

    assert ask(first) == "no"
    assert ask(others[0]) == "no"
    first.load("acme/queue")
    assert first.stead("svc", "stop", "queue").returncode == 0
    assert ask(others[0]) == "yes"
    fleet.isolate(first)
    assert ask(others[0]) == "yes"
    fleet.heal()
    assert first.stead("svc", "start", "queue").returncode == 0
    assert ask(others[0]) == "yes"
    assert first.stead("svc", "unload", "queue").returncode == 0
    assert ask(others[0]) == "no"
