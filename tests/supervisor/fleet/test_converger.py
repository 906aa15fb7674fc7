"""Hosts follow the fleet's declaration. The tests run whole supervisors in virtual time."""

import asyncio
import json

import pytest
from msgspec.structs import replace

from hart.keys.format import generate_signing_pair
from steadlib.errors import ConflictError, DeniedError, ErrorCode, ServiceError, UnavailableError
from supervisor.client.clients import sign_locally
from supervisor.fleet.core.declaration import Declaration, DeclaredHost
from supervisor.model.lock.scopes import FLEET_KEY
from tests.support.errors import raises_error
from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim.fleet.checkers import BudgetChecker
from tests.support.sim.fleet.commands import configure, list_conflicts, list_incidents, run
from tests.support.sim.fleet.declarations import (
    FATAL,
    FATAL_INTERVAL_S,
    apply,
    crash_fatal_specs,
    declare_service,
    pin,
    publish,
    read_interval,
    read_state,
)
from tests.support.sim.fleet.fleet import BALANCER, simulated_fleet
from tests.support.sim.fleet.locked_ring import list_members, lock
from tests.support.sim.fleet.service import CRASHES, PEERS, extend_config

pytestmark = pytest.mark.slow


@pytest.fixture
def fleet(tmp_path, request):
    with simulated_fleet(tmp_path, **getattr(request, "param", {})) as fleet:
        fleet.publish("t/web/1")
        fleet.publish("t/db/1")
        yield fleet


def declare(hosts=(), names=("web",), **settings):
    services = {name: declare_service(name, **settings) for name in names}
    return Declaration(services=services, hosts=pin(hosts, "web"))


def start(fleet, count=2, **settings):
    hosts = fleet.add_hosts(count, roles=("web",))
    fleet.wait(5)
    apply(hosts[0], declare(**settings))
    return hosts


def list_states(host, name="web"):
    host.wait(3)
    return [member.services[name].state for member in read_state(host).hosts]


def expect_rollback(host, declaration):
    with pytest.raises(ServiceError) as caught:
        apply(host, declaration)
    assert caught.value.error_code == ErrorCode.CHANGE_ROLLED_BACK


def test_pinned_and_claiming_hosts_run_the_services_of_their_roles(fleet):
    pinned, other = fleet.add_hosts(2)
    declaration = declare([pinned])
    assert publish(other, declaration, dry_run=True) == 1
    assert read_state(other).revision == 0
    fleet.wait(5)
    assert apply(other, declaration) == apply(pinned, declaration) == 1
    assert pinned.serves()
    assert not other.internals.services
    fleet.until("a later host serves", fleet.add_host(roles=("web",)).serves)
    assert "fleet revision 1" in run(pinned, "events")
    with pytest.raises(ConflictError):
        publish(other, declare(), expected_revision=0)


def test_a_missing_package_ends_the_wait_and_is_retried(fleet):
    host = fleet.add_host()
    began_at = fleet.now
    with pytest.raises(UnavailableError, match="t/api"):
        apply(host, declare([host], ["api"]))
    assert fleet.now - began_at < 60
    fleet.publish("t/api/1")
    assert apply(host, declare([host], ["api"])) == 1


def test_a_slow_download_is_not_reported_as_a_missing_package(fleet, monkeypatch):
    host = fleet.add_host()
    with pytest.raises(UnavailableError):
        apply(host, declare([host], ["api"]))
    install = host.internals.depots.install

    async def install_slowly(*arguments, **options):
        await asyncio.sleep(60)
        return await install(*arguments, **options)

    monkeypatch.setattr(host.internals.depots, "install", install_slowly)
    fleet.publish("t/api/1")
    assert apply(host, declare([host], ["api"])) == 1


def test_an_invalid_spec_fails_without_a_restart(fleet):
    (host,) = start(fleet, 1)
    with pytest.raises(ServiceError):
        apply(host, declare(binds=["unknown:db.default"]))
    assert len(fleet.processes) == 1


def test_a_lost_host_that_has_left_the_file_is_not_awaited(fleet):
    first, lost = hosts = fleet.add_hosts(2)
    apply(first, declare(hosts))
    lost.power_off()
    assert apply(first, declare([first])) == 2


def test_a_client_that_is_too_old_publishes_nothing(fleet):
    (host,) = hosts = fleet.add_hosts(1)
    with raises_error("version_too_old"):
        publish(host, declare(hosts), groups=None)
    assert read_state(host).revision == 0


def test_unreachable_hosts_are_named(fleet):
    first, absent, _ = hosts = fleet.add_hosts(3)
    declaration = declare(hosts)
    fleet.wait(5)
    absent.power_off()
    with pytest.raises(UnavailableError) as caught:
        apply(first, declaration)
    assert caught.value.data["unreachable"] == ["h2"]
    absent.power_on()
    fleet.until("the host catches up", absent.serves)


@pytest.mark.parametrize("change", [{"health_check_interval": 5}, {"group": "blue"}])
def test_restarts_take_turns(fleet, change):
    first, *_ = start(fleet, 3, load_balancers=[BALANCER])
    budget = BudgetChecker(fleet, 1)
    apply(first, declare(load_balancers=[BALANCER], **change))
    assert (budget.most_unavailable, len(fleet.processes)) == (1, 6)


@pytest.mark.parametrize("spares", [0, 1])
@pytest.mark.parametrize("policy", [{}, {"min_healthy_time": "1s"}])
def test_a_bad_change_stops_and_is_undone_everywhere(fleet, spares, policy):
    first, *_ = start(fleet, 3, update=policy)
    victims = crash_fatal_specs(fleet, spares=spares)
    expect_rollback(first, declare(update=policy, **FATAL))
    fleet.add_host(roles=("web",))
    expect_rollback(first, declare(names=["web"], update=policy, **FATAL))
    fleet.until_serving()
    # With a short health-check period, the next host begins before the process crashes.
    assert len(victims) == spares + (2 if policy else 1)
    assert set(map(read_interval, fleet.hosts)) == {None}
    apply(first, declare(health_check_interval=5))
    assert set(map(read_interval, fleet.hosts)) == {5}


@pytest.mark.parametrize("strategy", ["none", "rolling"])
def test_a_pinned_release_is_replaced_and_a_bad_one_is_undone(fleet, strategy):
    first, _ = start(fleet, update_strategy=strategy)
    good = fleet.publish("t/web/2", channel="unstable")
    apply(first, declare(ident=good, update_strategy=strategy))
    bad = fleet.publish("t/web/3", CRASHES, channel="unstable")
    expect_rollback(first, declare(ident=bad, update_strategy=strategy))
    assert all(host.serves(release=good) for host in fleet.hosts)


def test_undoing_a_pin_restores_the_release_on_hosts_where_it_worked(fleet):
    first, _ = start(fleet)
    before = first.process().config["release"]
    crash_fatal_specs(fleet, spares=1)
    expect_rollback(first, declare(ident=fleet.publish("t/web/2", channel="unstable"), **FATAL))
    assert all(host.serves(release=before) for host in fleet.hosts)


@pytest.mark.parametrize("fleet", [{"snapshot": True}], indirect=True)
def test_the_declaration_and_its_rollback_survive_scaling_to_zero(fleet):
    (host,) = start(fleet, 1)
    victims = crash_fatal_specs(fleet)
    expect_rollback(host, declare(**FATAL))
    fleet.remove_host(host)
    fleet.add_host(roles=("web",))
    fleet.until_serving()
    assert victims == ["h1"]


@pytest.mark.parametrize("strategy", ["at-once", "rolling"])
def test_releases_follow_the_channel_and_stay_quarantined(fleet, strategy):
    first, _ = start(fleet, update_strategy=strategy)
    good = fleet.publish("t/web/2")
    fleet.until_serving(release=good)
    fleet.wait(30)
    bad = fleet.publish("t/web/3", CRASHES)
    fleet.wait(120)
    if strategy == "rolling":
        assert bad in first.send_command("fleet status")["groups"][0]["held_back"]
    count = len(fleet.processes)
    apply(first, declare(update_strategy=strategy, health_check_interval=5))
    fleet.wait(120)
    assert [process.config["release"] for process in fleet.processes[count:]] == [good] * 2


def test_removal_keeps_the_data(fleet):
    (host,) = start(fleet, 1, names=["web", "db"])
    data = host.root.service("db") / "data/rows"
    data.write_text("kept")
    apply(host, declare())
    assert (list(host.internals.services), data.read_text()) == (["web"], "kept")


def test_a_moved_service_stops_after_its_successor_serves(fleet):
    old, new = fleet.add_hosts(2)
    apply(old, declare([old]))
    apply(old, declare([new]))
    stopped, started = fleet.processes
    assert stopped.ended_at > started.started_at + 5


def declare_with_database(*hosts):
    services = {"web": declare_service("web", binds=["db:db.default"])}
    services["db"] = declare_service("db", ["db"])
    return Declaration(services=services, hosts=pin(hosts, "db"))


@pytest.mark.parametrize("is_moving", [True, False])
def test_a_removed_instance_outlives_the_clients_that_name_it(fleet, is_moving):
    old, new, _ = fleet.add_hosts(3, roles=("web",))
    fleet.wait(5)
    apply(old, declare_with_database(old))
    database = old.process("db")
    apply(old, declare_with_database(new) if is_moving else declare())
    clients = [item for item in fleet.processes if old.address[0] in item.config["db"].split()]
    assert len(clients) >= 3
    assert max(client.ended_at for client in clients) <= database.ended_at


def test_an_instance_that_is_declared_again_returns_to_its_clients(fleet):
    old, new = fleet.add_hosts(2, roles=("web",))
    fleet.wait(5)
    apply(old, declare_with_database(old, new))
    database = old.process("db")
    publish(old, declare_with_database(new))
    fleet.until("it leaves", lambda: len(new.internals.census.serving_members("db.default")) == 1)
    apply(old, declare_with_database(old, new))
    assert database.ended_at is None
    assert len(new.internals.census.serving_members("db.default")) == 2


@pytest.mark.parametrize("damage", ["absent", "empty", "unreadable", "older"])
def test_a_damaged_declaration_unloads_nothing(fleet, damage):
    (host,) = start(fleet, 1)
    older = host.internals.records.get(FLEET_KEY).body
    apply(host, declare(names=["web", "db"]))
    if damage == "empty":
        publish(host, Declaration())
    else:
        body = {"absent": None, "unreadable": b"\x01", "older": older}[damage]
        host._run(host.internals.ring.put(FLEET_KEY, body, expect=None))
    fleet.wait(10)
    host.kill_supervisor()
    fleet.wait(20)
    apply(host, declare(names=["web", "db"]))
    assert [process.ended_at for process in fleet.processes] == [None, None]


def test_the_winner_of_a_conflict_unloads_nothing_that_it_never_saw(fleet):
    loser, winner = start(fleet)
    fleet.isolate(loser)
    publish(loser, declare(names=["web", "db"]))
    publish(winner, declare(drain=1))
    publish(winner, declare(drain=2))
    fleet.wait(20)
    fleet.heal()
    fleet.until("the conflict is reported", lambda: list_conflicts(winner))
    fleet.wait(20)
    apply(winner, declare(drain=3))
    assert loser.serves("db")
    assert read_state(winner).hosts[0].services["db"].state == "manual"


def test_equal_services_are_adopted_and_others_are_left_alone(fleet):
    equal, different = hosts = fleet.add_hosts(2)
    equal.load("t/web")
    equal.load("t/db")
    different.load("t/web", strategy="at-once")
    with pytest.raises(UnavailableError):
        apply(equal, declare(hosts))
    assert list_states(equal) == ["converged", "manual"]
    assert [process.ended_at for process in fleet.processes] == [None] * 3
    run(different, "svc", "unload", "web")
    apply(equal, declare(hosts, health_check_interval=5))
    assert set(map(read_interval, hosts)) == {5}


def test_a_stop_holds_through_changes_and_reboots(fleet):
    first, second = start(fleet)
    run(second, "svc", "stop", "web")
    assert list_states(first) == ["converged", "stopped"]
    apply(first, declare(health_check_interval=5))
    second.restart()
    fleet.wait(20)
    assert not second.serves()
    run(second, "svc", "start", "web")
    fleet.wait(15)
    assert list_states(first) == ["converged"] * 2


def test_a_locked_ring_permits_pinned_hosts_only(fleet, tmp_path, monkeypatch):
    people = OperatorAccounts(tmp_path / "people", monkeypatch)
    first, crashed, stopped = pinned = fleet.add_hosts(3)
    claimant = fleet.add_host(roles=("web",))
    declaration = declare(pinned, update_strategy="rolling")
    lock(first, people)
    assert publish(first, declaration, dry_run=True) == 1
    with pytest.raises(DeniedError):
        publish(first, declaration)
    crashed.power_off()
    stopped.shut_down()
    fleet.wait(60)
    fleet.sign = sign_locally
    assert publish(claimant, declaration) == publish(claimant, declaration) == 1
    crashed.power_on()
    fleet.wait(40)
    assert list_members(first) == ["h1", "h2"]
    first.stead("ring", "lock", people.write_file("ann", "bob"))
    people.log_in("bob")
    first.stead("ring", "lock", people.write_file("bob"))
    stopped.power_on()
    fleet.wait(90)
    assert [operator.name for operator in stopped.internals.ring.lock.operators.operators] == [
        "bob"
    ]
    assert list_members(first) == ["h1", "h2", "h3"]
    with pytest.raises(UnavailableError) as caught:
        apply(first, declaration)
    assert caught.value.data["blocked"] == ["h4"]
    apply(first, replace(declaration, hosts=pin(fleet.hosts, "web")))
    fleet.until_serving(release=fleet.publish("t/web/2"))


def test_a_stop_during_a_rollout_undoes_it_until_a_retry(fleet):
    (host,) = start(fleet, 1)
    publish(host, declare(health_check_interval=5))
    fleet.wait(4)
    run(host, "svc", "stop", "web")
    fleet.wait(400)
    run(host, "svc", "start", "web")
    expect_rollback(host, declare(health_check_interval=5))
    apply(host, declare(health_check_interval=5), retry=True)
    assert read_interval(host) == 5


def test_a_host_that_fails_an_established_change_fails_alone(fleet):
    first, second, late = start(fleet, 3)
    crash_fatal_specs(fleet, spares=2)
    fleet.isolate(late)
    fleet.wait(60)
    publish(first, declare(**FATAL))
    fleet.wait(10)
    run(first, "rollout", "skip", "web.default", "h3")
    fleet.wait(60)
    fleet.heal()
    fleet.wait(120)
    assert list_states(first) == ["converged", "converged", "failed"]
    assert list(map(read_interval, (first, second))) == [FATAL_INTERVAL_S] * 2


def test_a_leader_group_restarts_for_a_new_spec(fleet):
    first, *_ = hosts = fleet.add_hosts(3)
    fleet.wait(5)
    publish(first, declare(hosts, topology="leader"))
    fleet.wait(5)
    run(first, "lease", "electorate", "web.default", "h1", "h2", "h3")
    apply(first, declare(hosts, topology="leader"))
    apply(first, declare(hosts, topology="leader", health_check_interval=5))


def test_a_replaced_elector_does_not_count_against_the_majority(fleet):
    fleet.publish("t/web/2", extend_config(peers=PEERS))
    settings = {"topology": "leader", "update_strategy": "rolling"}
    first, *_, lost = fleet.add_hosts(4)
    fleet.wait(5)
    publish(first, declare(fleet.hosts, **settings))
    fleet.wait(5)
    run(first, "lease", "electorate", "web.default", "h1", "h2", "h3")
    apply(first, declare(fleet.hosts, **settings))
    lost_id = lost.internals.sys.member_id
    lost.power_off()
    fleet.wait(60)
    changed = declare(fleet.hosts[:3], health_check_interval=5, **settings)
    apply(first, replace(changed, former_hosts=(lost_id,)))
    assert list(map(read_interval, fleet.hosts[:3])) == [5] * 3


def test_the_file_can_stop_a_service_and_make_it_a_job(fleet):
    (host,) = start(fleet, 1)
    apply(host, declare(desired_state="down"))
    assert not host.serves()
    apply(host, declare())
    assert host.serves()
    apply(host, declare(every="1h"))
    assert host.internals.services["web"].job


def test_only_another_claim_ends_a_claimed_role(fleet):
    (host,) = start(fleet, 1)
    for roles, is_loaded in (((), True), (("other",), False)):
        host.settings = replace(host.settings, roles=roles)
        host.kill_supervisor()
        fleet.wait(20)
        assert host.serves() is is_loaded


def test_hosts_with_a_role_get_the_keys_the_users_and_the_depot(fleet, monkeypatch):
    host, bystander = fleet.add_hosts(2)
    key, users = generate_signing_pair("acme", "20260101000000").public, []
    monkeypatch.setattr("supervisor.fleet.host_setup.add_user", users.append)
    host.internals.can_switch_user = bystander.internals.can_switch_user = True
    url = "https://depot.example.org"
    apply(
        host, replace(declare([host], []), origin_keys=(key.text(),), users=("pg",), depot_url=url)
    )
    assert users == ["pg"]
    assert host.internals.depots.keys.public(key.key) == key
    assert [each.internals.depots.configured_url for each in fleet.hosts] == [url, None]


def test_a_service_that_cannot_be_installed_is_an_incident_until_it_is_removed(fleet):
    (host,) = start(fleet, 1)
    publish(host, declare(names=["web", "api"]))
    fleet.until("an incident opens", lambda: list_incidents(host), within_s=400)
    publish(host, declare())
    fleet.until("the incident closes", lambda: not list_incidents(host))


@pytest.mark.parametrize("successor", ["unknown", "off", "unclaimed", "installing"])
def test_the_last_instance_outlives_a_move_to_a_host_that_does_not_run_it(fleet, successor):
    old, new = fleet.add_hosts(2)
    apply(old, declare([old]))
    moved = declare([new])
    fleet.depot.is_reachable = False
    if successor == "unknown":
        moved = replace(moved, hosts={"h9": DeclaredHost(("web",))})
    elif successor == "unclaimed":
        moved = replace(moved, hosts={}, roles={"web": {}})
    elif successor == "off":
        new.power_off()
        fleet.wait(30)
    with pytest.raises(UnavailableError):
        apply(old, moved)
    old.restart()
    fleet.wait(90)
    assert old.serves()


def test_a_report_quotes_no_secret_that_the_schema_rejects(fleet):
    host = fleet.add_host()
    configure(host, 'word = "hunter2value"')
    word = {"type": "integer", "secret": True}
    schema = {"additionalProperties": True, "properties": {"word": word}}
    fleet.publish("t/web/2", {"config.schema.json": json.dumps(schema)})
    publish(host, declare([host]))
    assert list_states(host) == ["failed"]
    reason = read_state(host).hosts[0].services["web"].reason
    assert "word: " in reason
    assert "hunter2value" not in reason
