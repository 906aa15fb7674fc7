"""Test a fleet file on simulated instances that have the settings of `stead aws template`."""

import shlex
import tomllib
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from stead.aws.template.fleet import Fleet as Stack
from stead.aws.template.user_data import list_supervisor_options
from stead.fleet.fleet_file import parse_fleet_file
from supervisor.cli.host import sup_run
from supervisor.model.lock.operators_file import parse_operators
from supervisor.model.secrets import sealed
from tests.support.sim.fleet.aws import ACCOUNT, SNAPSHOT_URL
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import (
    apply,
    create_token,
    environ,
    get_password,
    plan,
    refuse,
)
from tests.support.sim.fleet.locked_ring import people

__all__ = ["environ", "people"]  # Fixtures.

pytestmark = pytest.mark.simulation
FILE = f"""
[fleet]
name = "fleet"
[role.db]
aws = {{ account = "{ACCOUNT}" }}
[role.web]
aws = {{ account = "{ACCOUNT}", snapshot = false }}
[service.db]
ident = "t/db"
roles = ["db"]
[service.web]
ident = "t/web"
roles = ["web"]
update_strategy = "rolling"
[config."db.default"]
port = 5432
[secret.shared]
keys = ["db.default:password", "web.default:password"]
generate = true
"""
WORKER = """
[service.worker]
ident = "t/worker"
roles = ["web"]
[config."worker.default"]
port = 9000
"""


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1")
        fleet.publish("t/db/1")
        yield fleet


@pytest.fixture(params=["unlocked", "locked"])
def operators(request, people):
    if request.param == "unlocked":
        return None
    return parse_operators(Path(people.write_file("ann")).read_text(), "operators")


def launch(fleet, name, operators=None, **overrides):
    role = parse_fleet_file(tomllib.loads(FILE), "-").aws_roles[name]
    (group,) = Stack(wheel="s3://fleet/stead.whl", roles=(role,)).list_groups()
    arguments = shlex.split(" ".join(list_supervisor_options(group)))
    options = sup_run.run.make_context("run", arguments).params
    settings = {
        "roles": tuple(options["role"]),
        "aws_identity": bool(options["aws_identity"]),
        "ring_snapshot": SNAPSHOT_URL if options["ring_snapshot"] else "",
        "iam_role": role.iam_role,
    }
    return fleet.add_host(operators=operators, **settings | overrides)


def get_state(host):
    return host.fleet.aws.instances[host.name].lifecycle_state


def await_in_service(host, *services):
    host.fleet.until(f"{host} is in service", lambda: get_state(host) == "InService", within_s=200)
    assert sorted(host.internals.services) == list(services)
    assert all(map(host.serves, services))
    return host


def start(fleet, operators=None):
    db, web = launch(fleet, "db", operators), launch(fleet, "web", operators)
    await_in_service(db)
    refuse(fleet, FILE, 6)  # The first reader needs confirmation.
    apply(fleet, FILE, "--yes")
    return db, await_in_service(web, "web")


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

    for host in list(fleet.hosts):
        fleet.remove_host(host)
    web = launch(fleet, "web", operators)
    fleet.wait(30)
    db = await_in_service(launch(fleet, "db", operators), "db")
    await_in_service(web, "web", "worker")
    assert web.serves(password=password)
    assert db.serves("db", password=password)
    apply(fleet, FILE + WORKER, "--dry-run")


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
    apply(fleet, FILE + WORKER, "--wait", "0")
    host = launch(fleet, "web")
    fleet.wait(60)
    assert (host.serves(), get_state(host)) == (True, "Pending:Wait")
    fleet.publish("t/worker/1")
    await_in_service(host, "web", "worker")


def test_a_host_waits_for_the_snapshot(fleet):
    fleet.aws.outages.add("s3")
    host = launch(fleet, "db")
    fleet.wait(1000)
    assert get_state(host) == "Pending:Wait"
    fleet.aws.outages.clear()
    await_in_service(host)


def test_a_first_host_without_a_snapshot_or_a_declaration_is_not_replaced(fleet):
    host = launch(fleet, "web", roles_tag="not/valid")
    fleet.wait(1000)
    assert get_state(host) == "InService"


def test_rules_follow_the_file(fleet, operators):
    first, _ = start(fleet, operators)
    fleet.remove_host(first)
    await_in_service(launch(fleet, "db", operators), "db")
    fleet.hosts.reverse()  # The file is now applied on a host that did not write the rules.
    text = FILE + '[secret.word]\nkeys = ["web.default:word"]\ngenerate = true\n'
    apply(fleet, text, "--yes")
    await_in_service(launch(fleet, "web", operators), "web")
    renamed = text.replace("snapshot = false", 'iam_role = "other"')
    assert plan(fleet, renamed)["change reader rules of web.default"]["removal"]
    text = FILE[: FILE.index("[service.web]")]
    apply(fleet, text, "--yes")
    assert not fleet.hosts[0].send_command("config secret-readers", group="web.default")["rules"]
    apply(fleet, text, "--dry-run")


def test_instances_get_the_webhook_for_alerts(fleet, environ, monkeypatch):
    monkeypatch.setattr("supervisor.features.notifications.stored_webhook.send_each", AsyncMock())
    environ["STEAD_SECRET_ALERTS"] = url = "https://127.0.0.1/hook"
    start(fleet)
    text = FILE.replace("[fleet]", "[fleet]\nalerts = true")
    apply(fleet, text, "--yes")
    ring = await_in_service(launch(fleet, "web"), "web").internals.ring
    assert sealed.read(ring.records, ring.identity.key, "stead.notifications/webhook") == url
    apply(fleet, text, "--dry-run")


def test_a_token_cannot_set_rules_but_can_add_a_service(fleet, environ):
    await_in_service(launch(fleet, "db"))
    web = launch(fleet, "web")
    create_token(fleet, environ)
    refuse(fleet, FILE, 8, "--yes", on=("--on", "h2"))
    apply(fleet, FILE, "--yes")
    fleet.publish("t/worker/1")
    apply(fleet, FILE + WORKER, on=("--on", "h2"))
    assert web.serves("worker")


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
