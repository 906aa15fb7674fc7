"""Which hosts a fleet file may set up."""

import pytest

from stead.files.fleet_file import find_depot_host, parse_fleet_file
from stead.targets.ssh import setup_rules
from steadlib.errors import ConflictError, FormatError


def survey(**facts):
    lines = [f"stead-survey {name} {value}" for name, value in facts.items()]
    return setup_rules.HostSurvey.parse("\n".join(lines))


@pytest.mark.parametrize(
    "facts",
    [
        {"keys": "my-shop-1"},
        {"keys": "shop-2"},
        {"keys": "shop-1 other-1"},
        {"supervisor": "active"},
        {"services": "web"},
    ],
)
def test_a_host_of_another_ring_is_not_taken_over(facts):
    with pytest.raises(ConflictError):
        setup_rules.check_membership("shop", {"a": survey(keys="shop-1"), "b": survey(**facts)})


def test_new_hosts_and_members_in_a_key_rotation_are_accepted():
    surveys = {"a": survey(keys="shop-1"), "b": survey(keys="shop-1 shop-2"), "c": survey()}
    setup_rules.check_membership("shop", surveys)


@pytest.mark.parametrize(
    "member", [{"keys": "shop-1"}, {"keys": "shop-2", "former_keys": "shop-1"}]
)
def test_a_removed_host_can_return_to_its_ring(member):
    setup_rules.check_removed_hosts(
        "shop", {"a": survey(**member), "b": survey(former_keys="shop-1")}
    )


@pytest.mark.parametrize("other", [{"keys": "shop-2"}, {"former_keys": "shop-1"}, {}])
def test_a_removed_host_brings_its_state_into_no_other_ring(other):
    surveys = {"a": survey(**other), "b": survey(former_keys="shop-1")}
    with pytest.raises(ConflictError):
        setup_rules.check_removed_hosts("shop", surveys)


def test_a_removed_host_can_return_although_its_tunnel_was_not_unloaded():
    member = survey(keys="shop-2", former_keys="shop-1")
    removed = survey(former_keys="shop-1", services="private-network")
    setup_rules.check_membership("shop", {"a": member, "b": removed})
    with pytest.raises(ConflictError):
        setup_rules.check_membership("shop", {"a": member, "b": survey(services="private-network")})


def test_a_host_that_has_missed_a_new_ring_key_gets_it_once_it_is_stopped():
    member = survey(keys="shop-2", former_keys="shop-1", supervisor="active")
    surveys = {"a": member, "b": survey(keys="shop-1", services="web")}
    setup_rules.check_membership("shop", surveys)
    setup_rules.check_replaced_keys(surveys)
    assert setup_rules.list_hosts_with_replaced_keys(surveys) == ["b"]
    with pytest.raises(ConflictError):
        setup_rules.check_replaced_keys(
            {"a": member, "b": survey(keys="shop-1", supervisor="active")}
        )


def test_a_key_that_only_a_returning_host_has_erased_is_current():
    surveys = {"a": survey(keys="shop-1"), "b": survey(keys="shop-1", former_keys="shop-1")}
    assert not setup_rules.list_hosts_with_replaced_keys(surveys)


@pytest.mark.parametrize(
    "facts", [{"depot_unit": "[Unit]"}, {"ports": f"{setup_rules.DEPOT_PORT:X}"}]
)
def test_another_depot_is_not_replaced(facts):
    with pytest.raises(ConflictError):
        setup_rules.check_depot_host("a", survey(**facts))


@pytest.mark.parametrize("hosts", [["me@a", "me@b"], ["a"]])
def test_the_depot_needs_exactly_one_ssh_host(hosts):
    fleet = parse_fleet_file({"hosts": {host: ["depot"] for host in hosts}}, "fleet.toml")
    with pytest.raises(FormatError):
        find_depot_host(fleet)


@pytest.mark.parametrize(
    "change",
    [
        {"release": 1},
        {"keys": ""},
        {"supervisor": ""},
        {"depot": ""},
        {"depot_private": ""},
        {"needrestart": "missing"},
    ],
)
def test_only_an_incomplete_host_has_a_step(change):
    facts = {"release": 2, "keys": "shop-1", "supervisor": "active", "depot": "active"}
    facts |= {"depot_unit": setup_rules.UNIT_MARK, "depot_private": "yes"}
    assert not setup_rules.describe_setup("shop", survey(**facts), "2", is_depot=True)
    assert (
        len(setup_rules.describe_setup("shop", survey(**facts | change), "2", is_depot=True)) == 1
    )


def test_one_host_that_is_too_old_is_refused_for_all():
    supported = {"new": survey(), "released": survey(version="0.5.0")}
    setup_rules.check_versions(supported)
    with pytest.raises(ConflictError):
        setup_rules.check_versions({**supported, "old": survey(version="0.4.0")})
