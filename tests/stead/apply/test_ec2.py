"""Test a fleet file on simulated instances that have the settings of `stead aws template`."""

import tomllib
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from steadlib.errors import UnavailableError
from supervisor.features.snapshots.content import decrypt
from supervisor.features.snapshots.keeper import LAUNCH_WAIT_S
from supervisor.fleet import role_key
from supervisor.gossip.keys.identity import MemberKey
from supervisor.model.lock.operators_file import parse_operators
from supervisor.model.secrets import sealed
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet_files import (
    apply,
    create_token,
    environ,
    find_secret,
    get_password,
    interrupt,
    plan,
    read_declared_secret,
    read_status,
    refuse,
)
from tests.support.sim.fleet.instances import (
    ACCOUNT,
    FILE,
    await_in_service,
    fleet,
    get_state,
    launch,
    list_electors,
    list_ids,
    operators,
)
from tests.support.sim.fleet.locked_ring import people

__all__ = ["environ", "fleet", "operators", "people"]  # Fixtures.

pytestmark = pytest.mark.simulation
WORKER = """
[service.worker]
ident = "t/worker"
roles = ["web"]
[config."worker.default"]
port = 9000
"""
LEADER = FILE.replace('ident = "t/db"', 'ident = "t/db"\ntopology = "leader"')
WORD = '[secret.word]\nkeys = ["web.default:word"]\ngenerate = true\n'
# Instances without role keys depend on reader rules, as in Auto Scaling groups of your own.
with_rules = pytest.mark.parametrize("fleet", ["rules"], indirect=True)
with_keys_or_rules = pytest.mark.parametrize("fleet", ["keys", "rules"], indirect=True)


def start(fleet, operators=None):
    db, web = launch(fleet, "db", operators), launch(fleet, "web", operators)
    await_in_service(db)
    if fleet.has_keys:
        await_in_service(web)
        apply(fleet, FILE)
    else:
        refuse(fleet, FILE, 6)  # The first reader needs confirmation.
        apply(fleet, FILE, "--yes")
    return db, await_in_service(web, "web")


def list_readable(host):
    """Return the groups of the secrets that a host can decrypt with its own key or its role's."""
    ring, (role,) = host.internals.ring, host.settings.roles
    keys = {ring.identity.key.public_key}
    if host.fleet.has_keys:
        keys.add(MemberKey(host.fleet.aws.role_keys[f"roles/{role}.key"]).public_key)
        snapshot = decrypt(host.fleet.aws.snapshot, ring.keyring, thing="")
        assert (snapshot.values, snapshot.data_keys) == ({}, {})
    secrets = sealed.iter_secrets(ring.records)
    return {group for group, _, _, secret in secrets if keys & secret.readers.keys()}


def scale_to_zero(fleet):
    for host in list(fleet.hosts):
        fleet.remove_host(host)


@with_keys_or_rules
def test_a_stack_is_replaced_extended_and_scaled_to_zero(fleet, operators):
    db, web = start(fleet, operators)
    password = get_password(fleet)
    for text in (FILE, run(db, "export", "--fleet")):
        apply(fleet, text, "--dry-run")
    fleet.lose_host(web)
    web = await_in_service(launch(fleet, "web", operators), "web")
    process = web.process()
    fleet.publish("t/worker/1")
    fleet.wait(120)
    apply(fleet, FILE + WORKER, "--yes")
    assert web.serves("worker")
    assert web.process() is process
    await_in_service(launch(fleet, "web", operators), "web", "worker")

    scale_to_zero(fleet)
    web = launch(fleet, "web", operators)
    fleet.wait(30)
    db = await_in_service(launch(fleet, "db", operators), "db")
    await_in_service(web, "web", "worker")
    assert web.serves(password=password)
    assert db.serves("db", password=password)
    apply(fleet, FILE + WORKER, "--dry-run")


@with_keys_or_rules
def test_a_claim_or_a_tag_gives_neither_secrets_nor_permits(fleet, operators):
    db, _ = start(fleet, operators)
    claimants = [
        launch(fleet, "web", operators, roles=("db",)),
        launch(fleet, "web", operators, roles=(), roles_tag="db"),
    ]
    await_in_service(launch(fleet, "web", operators, roles=(), roles_tag="web, other"), "web")
    fleet.wait(60)
    for host in claimants:
        assert "db" in host.internals.services
        assert (host.process("db"), get_state(host)) == (None, "Pending:Wait")
        key = host.internals.ring.identity.key.public_key
        assert db.internals.records.may_run(key, "db.default") == (operators is None)


def test_a_host_waits_for_a_declared_package(fleet):
    start(fleet)
    apply(fleet, FILE + WORKER, "--wait", "0", "--yes")
    host = launch(fleet, "web")
    fleet.wait(60)
    assert (host.serves(), get_state(host)) == (True, "Pending:Wait")
    fleet.publish("t/worker/1")
    await_in_service(host, "web", "worker")


def test_the_host_of_a_new_role_enters_service_before_the_file_has_that_role(fleet):
    start(fleet)
    await_in_service(launch(fleet, "web", roles=("cache",), role_key="s3://fleet/roles/cache"))


def test_a_host_waits_for_the_snapshot(fleet):
    fleet.aws.outages.add("s3")
    host = launch(fleet, "db")
    fleet.wait(1000)
    assert get_state(host) == "Pending:Wait"
    fleet.aws.outages.clear()
    await_in_service(host)


@with_rules
def test_a_first_host_without_a_snapshot_or_a_declaration_is_not_replaced(fleet):
    host = launch(fleet, "web", roles_tag="not/valid")
    fleet.wait(1000)
    assert get_state(host) == "InService"


@with_rules
def test_rules_follow_the_file(fleet, operators):
    first, _ = start(fleet, operators)
    fleet.remove_host(first)
    await_in_service(launch(fleet, "db", operators), "db")
    fleet.hosts.reverse()  # The file is now applied on a host that did not write the rules.
    text = FILE + WORD
    apply(fleet, text, "--yes")
    await_in_service(launch(fleet, "web", operators), "web")
    renamed = text.replace(" }\n[service", ', iam_role = "other" }\n[service')
    assert plan(fleet, renamed)["change reader rules of web.default"]["removal"]
    text = FILE[: FILE.index("[service.web]")]
    apply(fleet, text, "--yes")
    assert not fleet.hosts[0].send_command("config secret-readers", group="web.default")["rules"]
    apply(fleet, text, "--dry-run")


@with_keys_or_rules
def test_instances_get_the_webhook_for_alerts(fleet, environ, monkeypatch):
    monkeypatch.setattr("supervisor.features.notifications.stored_webhook.send_each", AsyncMock())
    environ["STEAD_SECRET_ALERTS"] = url = "https://127.0.0.1/hook"
    start(fleet)
    text = FILE.replace("[fleet]", "[fleet]\nalerts = true")
    apply(fleet, text, "--yes")
    instance = await_in_service(launch(fleet, "web"), "web")
    assert read_declared_secret(instance, "stead.notifications", "webhook") == url
    assert tomllib.loads(run(fleet.hosts[0], "export", "--fleet"))["fleet"]["alerts"]
    apply(fleet, text, "--dry-run")


@with_rules
def test_a_token_cannot_set_rules_but_can_add_a_service(fleet, environ):
    await_in_service(launch(fleet, "db"))
    web = launch(fleet, "web")
    create_token(fleet, environ)
    refuse(fleet, FILE, 8, "--yes", on=("--on", "h2"))
    apply(fleet, FILE, "--yes")
    fleet.publish("t/worker/1")
    apply(fleet, FILE + WORKER, on=("--on", "h2"))
    assert web.serves("worker")


@with_rules
def test_listed_hosts_and_instances_share_a_role(fleet, operators):
    fleet.add_hosts(3, operators=operators, aws_identity=False, auto_scaling=False)
    fleet.wait(5)
    text = FILE + '[hosts]\nh1 = ["web", "db"]\nh2 = ["web"]\n'
    apply(fleet, text, "--yes")
    await_in_service(launch(fleet, "web", operators), "web")
    fleet.hosts.append(fleet.hosts.pop(0))  # The file is now applied on h2.
    text += 'h3 = ["web"]\n'
    apply(fleet, text, "--yes")
    fleet.until_serving(password=get_password(fleet))
    apply(fleet, text, "--dry-run")
    for host in fleet.hosts[-2:]:
        fleet.lose_host(host)
    await_in_service(launch(fleet, "web", operators), "web")


@pytest.mark.parametrize("order", [("web", "db"), ("db", "web")])
def test_each_role_recovers_only_its_own_secrets(fleet, operators, order):
    db, web = start(fleet, operators)
    password = get_password(fleet)
    apply(fleet, FILE + WORD)  # The host of db stores a secret that it cannot read.
    assert (list_readable(db), list_readable(web)) == ({"db.default"}, {"web.default"})
    scale_to_zero(fleet)
    for role, other in (order, order[::-1]):
        host = await_in_service(launch(fleet, role, operators), role)
        assert host.serves(role, password=password)
        assert list_readable(host) == {f"{role}.default"}
        key = host.internals.ring.identity.key.public_key
        assert host.internals.records.may_run(key, f"{other}.default") == (operators is None)
    apply(fleet, FILE + WORD, "--dry-run")


@pytest.mark.parametrize("names_host", [False, True])
def test_a_value_that_is_rotated_by_hand_survives(fleet, operators, names_host):
    db, web = start(fleet, operators)
    if not names_host:
        fleet.remove_host(web)
    arguments = ("--for", web.name) if names_host else ("--wait", "0")
    result = db.stead(
        "config", "apply", "--secret", "web.default", "password", *arguments, stdin="new"
    )
    assert result.returncode == 0, result.stderr
    scale_to_zero(fleet)
    hosts = [launch(fleet, "web", operators) for _ in range(4)]
    assert all(await_in_service(host, "web").serves(password="new") for host in hosts)
    assert not plan(fleet, FILE)  # The only drift is that db has no host.


@with_keys_or_rules
def test_instances_lose_and_regain_access_with_their_role(fleet, operators):
    db, web = start(fleet, operators)
    both = FILE.replace('roles = ["db"]', 'roles = ["db", "web"]')
    for _ in range(2):
        apply(fleet, both, "--yes")
        assert web.serves("db", password=get_password(fleet))
        apply(fleet, run(db, "export", "--fleet"), "--dry-run")
        assert plan(fleet, FILE)["remove AWS readers of db.default"]["removal"]
        apply(fleet, FILE, "--yes")
        apply(fleet, FILE, "--dry-run")
        fleet.wait(60)
        assert list_readable(web) == {"web.default"}
    assert list_readable(await_in_service(launch(fleet, "web", operators), "web")) == {
        "web.default"
    }


@with_keys_or_rules
def test_a_role_gains_access_without_the_command_and_the_status_names_its_removal(
    fleet, operators, monkeypatch
):
    _, web = start(fleet, operators)
    both = FILE.replace('roles = ["db"]', 'roles = ["db", "web"]')
    password = get_password(fleet)
    interrupt(fleet, monkeypatch, both, is_published=True)
    fleet.until("web runs db", lambda: web.serves("db", password=password), within_s=200)
    fleet.wait(30)
    apply(fleet, both, "--dry-run")

    interrupt(fleet, monkeypatch, FILE, is_published=True)
    fleet.wait(60)
    assert "can still be read by h2" in read_status(fleet)
    assert ("still admit" in read_status(fleet)) == (not fleet.has_keys)
    apply(fleet, FILE, "--yes")
    assert "still" not in read_status(fleet)


@with_keys_or_rules
def test_the_first_apply_needs_no_command_after_the_publication(fleet, operators, monkeypatch):
    await_in_service(launch(fleet, "db", operators))
    web = launch(fleet, "web", operators)
    if fleet.has_keys:
        await_in_service(web)
    interrupt(fleet, monkeypatch, FILE, is_published=True)
    fleet.until("web serves", web.serves, within_s=200)


@with_keys_or_rules
def test_an_export_keeps_the_aws_roles_of_a_secret(fleet):
    db, _ = start(fleet)
    text = FILE + '[secret.own]\nkeys = ["db.default:password"]\nroles = ["db", "web"]\n'
    apply(fleet, text.replace('"db.default:password", ', ""), "--yes")
    exported = run(db, "export", "--fleet")
    assert tomllib.loads(exported)["secret"]["own"]["roles"] == ["db", "web"]
    apply(fleet, exported, "--dry-run")


def test_a_file_needs_the_keys_of_its_roles_but_no_login(fleet, environ):
    await_in_service(launch(fleet, "db"))
    refuse(fleet, FILE, 7, "--yes")
    web = await_in_service(launch(fleet, "web"))
    fleet.add_host(ring_snapshot="", auto_scaling=False)
    create_token(fleet, environ)
    refuse(fleet, FILE, 8, "--yes", on=("--on", "h3"))
    apply(fleet, FILE + '[hosts]\nh3 = ["db"]\n', "--yes", on=("--on", "h2"))
    assert fleet.hosts[2].serves("db", password=get_password(fleet))
    assert list_readable(web) == {"web.default"}


@with_rules
def test_a_snapshot_with_values_moves_to_role_keys(fleet, operators):
    start(fleet, operators)
    password = get_password(fleet)
    scale_to_zero(fleet)
    fleet.has_keys = True
    db = await_in_service(launch(fleet, "db", operators), "db")
    web = launch(fleet, "web", operators)
    fleet.wait(30)
    apply(fleet, FILE, "--yes")
    fleet.wait(60)
    assert web.serves(password=password)
    assert (list_readable(db), list_readable(web)) == ({"db.default"}, {"web.default"})


def test_a_role_key_is_replaced(fleet, operators):
    db, web = start(fleet, operators)
    old_key = MemberKey(fleet.aws.role_keys.pop("roles/web.key")).public_key
    web.power_off()
    web.power_on()
    fleet.wait(60)
    apply(fleet, FILE, "--yes")
    await_in_service(launch(fleet, "web", operators), "web")
    fleet.wait(30)
    assert all(old_key not in row[3].readers for row in sealed.iter_secrets(db.internals.records))


def test_a_running_stack_is_locked(fleet, people):
    db, _ = start(fleet)
    path = people.write_file("ann")
    Path(path).write_text(Path(path).read_text() + "\npermitted-hosts *\n")
    run(db, "ring", "lock", path)
    apply(fleet, FILE, "--yes")
    scale_to_zero(fleet)
    web = launch(fleet, "web", parse_operators(Path(path).read_text(), "operators"))
    assert list_readable(await_in_service(web, "web")) == {"web.default"}


def test_instances_become_electors_and_replace_each_other(fleet, operators):
    web = await_in_service(launch(fleet, "web", operators))
    hosts = [await_in_service(launch(fleet, "db", operators)) for _ in range(3)]
    apply(fleet, LEADER)
    assert list_electors(web) == list_ids(hosts)
    for terminate in (fleet.remove_host, fleet.lose_host, fleet.lose_host):
        terminate(hosts.pop(0))
        fleet.wait(60)
        apply(fleet, LEADER, "--wait", "0")  # This must not shrink the electorate.
        hosts.append(await_in_service(launch(fleet, "db", operators), "db"))
        fleet.until("it votes", lambda: list_electors(web) == list_ids(hosts), within_s=600)
    exported = run(web, "export", "--fleet")
    assert "electors" not in tomllib.loads(exported)["service"]["db"]
    scale_to_zero(fleet)
    hosts = [launch(fleet, "db", operators) for _ in range(3)]
    fleet.wait(60)
    assert "web.default: no host" in apply(fleet, LEADER, code=7).stderr
    assert list_electors(await_in_service(hosts[0], "db")) == list_ids(hosts)


def test_neither_a_claim_nor_a_partition_creates_electors(fleet):
    hosts = [await_in_service(launch(fleet, "db")) for _ in range(3)]
    for _ in range(2):
        await_in_service(launch(fleet, "web", roles=("db",)))
    fleet.isolate(hosts[0])
    fleet.wait(120)
    apply(fleet, LEADER, "--wait", "0")
    fleet.wait(60)
    assert not list_electors(hosts[0])
    fleet.heal()
    fleet.wait(120)
    apply(fleet, LEADER, "--wait", "0")
    fleet.wait(60)
    assert list_electors(hosts[0]) == list_ids(hosts)


def test_no_host_reports_a_terminated_instance_as_missing(fleet):
    first, web = start(fleet)
    others = [web, *(await_in_service(launch(fleet, "db"), "db") for _ in range(3))]
    fleet.wait(120)
    fleet.remove_host(first)
    fleet.wait(30)
    for host in others:
        assert not host.send_command("fleet inspect", roles=["web"])["missing_hosts_reason"]


def test_a_rotation_reaches_only_the_remaining_roles(fleet, operators):
    _, web = start(fleet, operators)
    apply(fleet, FILE.replace('roles = ["db"]', 'roles = ["db", "web"]'), "--yes")
    old_password = get_password(fleet)
    apply(fleet, FILE, "--yes", "--rotate", "shared")
    password = get_password(fleet)
    assert password != old_password
    assert (
        web.internals.ring.identity.key.public_key
        not in find_secret(web, "db.default", "password").readers
    )
    fleet.wait(10)  # A remaining reader encrypts the old value again.
    assert list_readable(web) == {"web.default"}
    scale_to_zero(fleet)
    assert await_in_service(launch(fleet, "db", operators), "db").serves("db", password=password)


def test_an_instance_keeps_its_access_while_it_cannot_read_its_key(fleet, monkeypatch):
    _, web = start(fleet)
    monkeypatch.setattr(role_key, "load", AsyncMock(side_effect=UnavailableError("S3", "is down")))
    web.kill_supervisor()
    fleet.wait(60)
    apply(fleet, FILE, "--dry-run")


def test_an_instance_that_launches_during_a_removal_loses_access_too(fleet, monkeypatch):
    start(fleet)
    apply(fleet, FILE.replace('roles = ["db"]', 'roles = ["db", "web"]'), "--yes")

    def confirm(*_, **__):
        await_in_service(launch(fleet, "web"), "db", "web")

    monkeypatch.setattr("stead.apply.main_flow.confirm", confirm)
    apply(fleet, FILE)
    fleet.wait(60)
    assert list_readable(fleet.hosts[-1]) == {"web.default"}


def test_a_rotation_drops_an_admitted_key_that_is_no_member(fleet):
    db, _ = start(fleet)
    ring, spare = db.internals.ring, MemberKey(bytes(32)).public_key
    location = ("db.default", "password")
    secret = sealed.get_stored_secret(ring.records, *location)
    secret = sealed.change_readers(secret, *location, ring.identity.key, add=[spare])
    body = secret.with_admitted([*secret.list_admitted(), spare]).encode_body()
    db._run(ring.put(sealed.record_key(*location), body, expect=None))
    apply(fleet, FILE, "--yes", "--rotate", "shared")
    assert spare not in find_secret(db, *location).readers


@with_rules
def test_a_rotation_waits_until_the_rules_admit_only_the_remaining_roles(fleet):
    start(fleet)
    apply(fleet, FILE.replace('roles = ["db"]', 'roles = ["db", "web"]'), "--yes")
    refuse(fleet, FILE, 6, "--yes", "--rotate", "shared")


def test_damaged_objects_do_not_keep_an_instance_from_a_serving_ring(fleet):
    start(fleet)
    fleet.wait(30)
    fleet.aws.snapshot = fleet.aws.role_keys["roles/web.pub"] = b"damaged"
    await_in_service(launch(fleet, "web"), "web")


def test_launching_instances_set_no_electors_in_a_partition(fleet):
    for role in ("db", "web"):
        await_in_service(launch(fleet, role))
    apply(fleet, LEADER)
    scale_to_zero(fleet)
    hosts = [launch(fleet, "db") for _ in range(2)]
    fleet.isolate(hosts[0])
    fleet.wait(LAUNCH_WAIT_S + 120)
    for host in hosts:
        host.stead("apply", "-", "--wait", "0", stdin=LEADER)
        fleet.wait(30)
        assert not list_electors(host)


def test_a_restricted_certificate_is_not_shared_within_a_role(fleet):
    _, web = start(fleet)
    ring, location = web.internals.ring, ("web.default", "tls-hosts.shop.test")
    readers = [ring.identity.key.public_key]
    body = sealed.seal(*location, "value", readers, by="ann", at=1).encode_body()
    web._run(ring.put(sealed.record_key(*location), body, expect=None))
    fleet.wait(60)
    assert list(sealed.get_stored_secret(ring.records, *location).readers) == readers


def test_a_role_with_fewer_instances_than_the_file_says_is_no_success(fleet):
    start(fleet)
    text = FILE.replace("[role.web]\naws = {", "[role.web]\naws = { hosts = 2,")

    apply(fleet, text, "--yes", code=7)
    assert fleet.hosts[0].stead("fleet", "status", "--check").returncode == 12

    await_in_service(launch(fleet, "web"), "web")
    apply(fleet, text)


def test_a_port_that_the_security_groups_close_is_not_tried(fleet):
    fleet.publish("t/worker/1")
    _, web = start(fleet)
    fleet.closed_ports.add((web.name, 9000))
    apply(fleet, FILE + WORKER.replace("[config", 'publish = ["any"]\n[config'), "--yes")


@pytest.mark.long
def test_electors_that_cannot_be_chosen_in_a_partition_are_no_success(fleet):
    for role in ("db", "web", "db", "db"):
        await_in_service(launch(fleet, role))
    fleet.isolate(fleet.hosts[0])
    fleet.wait(120)
    apply(fleet, LEADER, "--yes", "--wait=120", code=7)
    assert not list_electors(fleet.hosts[0])


@pytest.mark.long
def test_electors_of_a_role_without_instances_are_no_success(fleet):
    for role in ("db", "web"):
        await_in_service(launch(fleet, role))
    text = LEADER.replace('"leader"', '"leader"\nelectors = ["vote"]')
    apply(fleet, text + f'[role.vote]\naws = {{ account = "{ACCOUNT}" }}', "--wait=120", code=7)
    assert not list_electors(fleet.hosts[0])


@pytest.mark.long
def test_electors_that_too_few_instances_can_replace_are_no_success(fleet):
    hosts = [await_in_service(launch(fleet, "db")) for _ in range(3)]
    await_in_service(launch(fleet, "web"))
    apply(fleet, LEADER)
    apply(fleet, LEADER.replace('"leader"', '"leader"\nelectors = ["web"]'), "--yes", code=7)
    assert list_electors(hosts[0]) == list_ids(hosts)
    apply(fleet, LEADER, "--yes")


@pytest.mark.long
def test_electors_without_a_reachable_majority_are_no_success(fleet):
    hosts = [await_in_service(launch(fleet, "db")) for _ in range(3)]
    await_in_service(launch(fleet, "web"))
    apply(fleet, LEADER)
    for host in hosts[1:]:
        fleet.isolate(host)
    fleet.wait(120)
    apply(fleet, LEADER, "--yes", "--wait=120", code=7)


@pytest.mark.long
@pytest.mark.parametrize("size", ["", "hosts = 2,"])
def test_two_instances_keep_a_third_voter_while_all_are_replaced(fleet, operators, size):
    text = LEADER.replace("[role.db]\naws = {", f"[role.db]\naws = {{ {size}")
    hosts = [await_in_service(launch(fleet, role, operators)) for role in ("web", "db", "db")]
    apply(fleet, text, "--yes")

    def all_vote():
        return list_electors(fleet.hosts[0]) == list_ids(hosts)

    assert all_vote()
    for terminate, role in [(fleet.remove_host, "web"), (fleet.lose_host, "db")] * 2:
        former = hosts.pop(0 if role == "web" else 1)
        terminate(former)
        fleet.wait(60)
        successor = await_in_service(launch(fleet, role, operators), role)
        hosts.insert(0 if role == "web" else 2, successor)
        fleet.until("its successor votes", all_vote, within_s=600)
        apply(fleet, text, "--dry-run")
    assert "electors" not in tomllib.loads(run(hosts[0], "export", "--fleet"))["service"]["db"]
    scale_to_zero(fleet)
    hosts = [launch(fleet, role, operators) for role in ("web", "db", "db")]
    fleet.until("the new instances vote", all_vote, within_s=600)


@pytest.mark.long
def test_a_listed_host_is_preferred_as_the_third_voter(fleet):
    roles = ("db", "db", "web", "web", "web")
    first, second, *others = (await_in_service(launch(fleet, role)) for role in roles)
    listed = max(others, key=lambda host: host.internals.sys.member_id)
    apply(fleet, f'{LEADER}\n[hosts]\n{listed.name} = ["web"]', "--yes")
    assert list_electors(first) == list_ids([first, second, listed])


@pytest.mark.long
def test_the_instance_that_votes_for_two_listed_hosts_gets_a_successor(fleet):
    *members, voter = (await_in_service(launch(fleet, role)) for role in ("db", "db", "web"))
    text = "\n".join([LEADER, "[hosts]", *(f'{host.name} = ["db"]' for host in members)])
    apply(fleet, text, "--yes")
    assert list_electors(members[0]) == list_ids([*members, voter])
    fleet.remove_host(voter)
    fleet.wait(60)
    members[0].stead("apply", "-", "--yes", "--wait=0", stdin=text)  # This must keep the vote.
    successor = await_in_service(launch(fleet, "web"), "web")
    wanted = list_ids([*members, successor])
    fleet.until("its successor votes", lambda: list_electors(members[0]) == wanted, within_s=600)
    run(members[0], "fleet", "status", "--check")
    apply(fleet, text, "--dry-run")
