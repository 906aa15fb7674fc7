"""Simulated instances that have the settings of `stead aws template`."""

import shlex
import tomllib
from pathlib import Path

import pytest

from stead.aws.template.options import Fleet as Stack
from stead.aws.template.user_data import list_supervisor_options
from stead.files.fleet_file import parse_fleet_file
from supervisor.cli.host import sup_run
from supervisor.model.lock.operators_file import parse_operators
from tests.support.sim.fleet.aws import ACCOUNT, SNAPSHOT_URL
from tests.support.sim.fleet.fleet import simulated_fleet

FILE = f"""
[fleet]
name = "fleet"
[role.db]
aws = {{ account = "{ACCOUNT}" }}
[role.web]
aws = {{ account = "{ACCOUNT}" }}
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


@pytest.fixture
def fleet(tmp_path, request, monkeypatch):
    with simulated_fleet(tmp_path) as fleet:
        fleet.has_keys = getattr(request, "param", "keys") == "keys"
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
        "role_key": options["role_key"].replace("${RingBucket}", "fleet"),
    }
    if not fleet.has_keys:
        settings |= {"role_key": "", "ring_snapshot": SNAPSHOT_URL if name == "db" else ""}
    return fleet.add_host(operators=operators, **settings | overrides)


def get_state(host):
    return host.fleet.aws.instances[host.name].lifecycle_state


def await_in_service(host, *services):
    host.fleet.until(f"{host} is in service", lambda: get_state(host) == "InService", within_s=200)
    assert sorted(host.internals.services) == list(services)
    assert all(map(host.serves, services))
    return host


def list_electors(host):
    return set(
        host.send_command("fleet inspect")["groups"].get("db.default", {}).get("electors", ())
    )


def list_ids(hosts):
    return {host.internals.sys.member_id for host in hosts}
