"""`stead apply` sets up a fleet's backups, and uses them for what the ring has lost."""

import json
import tomllib

import pytest

from hart.toml import dumps
from stead.fleet.backups import keys
from steadlib.errors import ConflictError, DeniedError, FormatError, UnavailableError, UsageError
from supervisor.features.fleet.data.backups import read_location
from supervisor.features.fleet.data.keeper import DataKeeper
from tests.support.fleet_planning import build_file
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.data_worker import (
    BACKUP_KEY,
    LOCATION,
    get_data_dir,
    list_data,
    simulating_data_worker,
)
from tests.support.sim.fleet.fleet_files import apply, plan, refuse

pytestmark = pytest.mark.simulation
fleet, environ = fleet_files.fleet, fleet_files.environ


@pytest.fixture
def worker(fleet, environ):
    environ |= BACKUP_KEY
    with simulating_data_worker(fleet) as worker:
        yield worker


def render(hosts, settings=None, **services):
    tables = {
        "db": {"ident": "t/db", "roles": ["db"]},
        "web": {"ident": "t/web", "roles": ["web"]},
        **services,
    }
    return dumps(
        {
            "fleet": {"name": "fleet", "backup-to": LOCATION, **(settings or {})},
            "hosts": hosts,
            "service": tables,
            "config": {"web.default": {"port": 8081}},
            "secret": {"password": {"keys": ["db.default:password"], "generate": True}},
        }
    )


def start_with_data(fleet):
    text = render({"h1": ["web"], "h2": ["db"]})
    apply(fleet, text, "--yes")
    (get_data_dir(fleet.hosts[1], "db") / "1").touch()
    fleet.wait(30)
    assert fleet.hosts[1].stead("fleet", "backup", "--service=db").returncode == 0
    fleet.wait(5)
    return text


def test_a_host_gets_only_the_keys_of_its_own_services(fleet, worker):
    text = start_with_data(fleet)
    web_host = fleet.hosts[0].internals
    backups = web_host.parts[DataKeeper].read_declaration().backups

    used_keys = {saved[-1].task.location.key for saved in worker.backups.values()}
    assert len(used_keys) == 2
    assert BACKUP_KEY["STEAD_BACKUP_KEY"] not in used_keys
    assert read_location(web_host, backups, "web").key in used_keys
    with pytest.raises(UnavailableError):
        read_location(web_host, backups, "db")
    apply(fleet, text, "--dry-run")
    exported = fleet.hosts[0].stead("export", "--fleet").stdout
    assert tomllib.loads(exported)["fleet"]["backup-to"] == LOCATION
    apply(fleet, exported, "--dry-run")


def test_only_a_new_service_needs_the_backup_key(fleet, worker, environ):
    start_with_data(fleet)
    environ["STEAD_BACKUP_KEY"] = keys.generate_key()
    hosts = {"h1": ["web"], "h2": ["db"]}

    apply(fleet, render(hosts, {"backup-at": "@daily"}), "--yes")
    extra = {"ident": "t/db", "roles": ["web"]}
    refuse(fleet, render(hosts, extra=extra), UsageError.exit_code, "--yes")


def test_a_replaced_host_gets_the_generated_secret_and_the_data_back(fleet, worker):
    start_with_data(fleet)
    password = fleet.hosts[1].process("db").config["password"]
    fleet.lose_host(fleet.hosts[1])
    replacement = fleet.add_host()
    fleet.wait(60)
    text = render({"h1": ["web"], "h3": ["db"]})

    steps = plan(fleet, text)
    assert not steps["store secret password"]["removal"]
    assert steps["restore the data of db"]["removal"]
    apply(fleet, text, "--yes")

    assert replacement.process("db").config["password"] == password
    assert list_data(replacement, "db") == {"1"}


def test_a_location_with_another_key_or_without_access_changes_nothing(fleet, worker, environ):
    text = start_with_data(fleet)
    place = f"{LOCATION}/fleet.fleet"
    worker.backups[f"{LOCATION}/2/fleet.fleet", "web"] = worker.backups[place, "db"]
    moved = text.replace(LOCATION, f"{LOCATION}/2")
    refuse(fleet, moved, DeniedError.exit_code, "--yes")
    worker.problem = "refuses the connection"
    refuse(fleet, moved, UnavailableError.exit_code, "--yes")


def test_a_failing_backup_is_drift_and_opens_an_incident(fleet, worker):
    start_with_data(fleet)
    host = fleet.hosts[0]
    assert host.stead("fleet", "status", "--check").returncode == 0
    assert not json.loads(host.stead("incident", "list", "--json").stdout)["incidents"]

    worker.problem = "refuses the connection"
    fleet.wait(3900)

    assert host.stead("fleet", "status", "--check").returncode == 12
    incidents = json.loads(host.stead("incident", "list", "--json").stdout)["incidents"]
    assert "db.default" in {row["group"] for row in incidents}


def test_a_disposable_service_moves_without_its_data(fleet, worker):
    cache = {"ident": "t/db", "roles": ["db"], "disposable-data": True}
    apply(fleet, render({"h1": ["web", "db"], "h2": []}, db=cache), "--yes")
    (get_data_dir(fleet.hosts[0], "db") / "1").touch()
    fleet.wait(30)

    apply(fleet, render({"h1": ["web"], "h2": ["db"]}, db=cache), "--yes")

    assert list_data(fleet.hosts[1], "db") == set()
    assert {service for _, service in worker.backups} == {"web"}


def test_a_renamed_service_must_say_what_becomes_of_its_data(fleet, worker):
    text = (
        start_with_data(fleet).replace("service.db", "service.store").replace("db.de", "store.de")
    )
    refuse(fleet, text, ConflictError.exit_code, "--yes")
    steps = plan(fleet, text.replace("[service.store]", '[service.store]\ndata-from = ""'))
    assert "move the data of db" not in steps


@pytest.mark.parametrize(
    ("service", "settings"),
    [
        ({}, {"name": "shop", "backup-to": "gs://bucket"}),
        ({}, {"backup-to": LOCATION}),
        ({}, {"name": "shop", "backup-at": "@daily"}),
        ({}, {"name": "shop", "backup-to": LOCATION, "backup-at": "3:30"}),
        ({"data-from": "web"}, {}),
        ({"data-from": "old", "disposable-data": True}, {}),
    ],
)
def test_contradictory_keys_are_refused(service, settings):
    with pytest.raises(FormatError):
        build_file(service, fleet=settings)
