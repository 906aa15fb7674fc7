"""`stead apply` sets up a fleet's backups, and uses them for what the ring has lost."""

import json
import shutil
import tomllib

import pytest
from msgspec.structs import replace

from hart.runtime.local_files import has_data_variable
from hart.toml import dumps
from stead.apply import backup_keys
from stead.apply.packages.releases import Releases
from stead.files.completed_fleet import CompletedFleet
from stead.hosts import local_backup_keys
from stead.plan.data_and_backups import plan_data_risks
from stead.plan.lines import PlanLine
from stead.plan.ring_state import RingState
from steadlib.errors import (
    ConflictError,
    DeniedError,
    FormatError,
    ServiceError,
    UnavailableError,
    UsageError,
)
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.data.backup_scheduler import read_location
from supervisor.fleet.data.keeper import DataKeeper
from tests.support.fleet_planning import build_file
from tests.support.sim.fleet import data_worker, fleet_files
from tests.support.sim.fleet.data_worker import (
    BACKUP_KEY,
    LOCATION,
    get_data_dir,
    list_data,
)
from tests.support.sim.fleet.fleet_files import add_host, apply, plan, refuse
from tests.support.sim.fleet.service import WRONG_PASSWORD

pytestmark = pytest.mark.simulation
fleet, environ = fleet_files.fleet, fleet_files.environ
SEPARATE = {"separate-data": True}


@pytest.fixture
def worker(fleet, environ):
    environ |= BACKUP_KEY
    return fleet.data_worker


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
    backups = web_host.parts[DataKeeper].read_declaration("web").backups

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
    environ["STEAD_BACKUP_KEY"] = "1" * 64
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


@pytest.mark.parametrize("code", [0, ServiceError.exit_code], ids=["rotated", "rolled back"])
def test_a_backup_has_the_version_of_a_secret_that_is_in_use(fleet, worker, environ, code):
    text = start_with_data(fleet)
    environ["STEAD_SECRET_PASSWORD"] = WRONG_PASSWORD if code else "rotated"
    apply(fleet, text, "--yes", "--rotate=password", code=code)
    del environ["STEAD_SECRET_PASSWORD"]
    password = fleet.hosts[1].process("db").config["password"]
    fleet.wait(60)
    fleet.lose_host(fleet.hosts[1])
    replacement = fleet.add_host()
    fleet.wait(60)

    apply(fleet, render({"h1": ["web"], "h3": ["db"]}), "--yes")

    assert replacement.process("db").config["password"] == password


def test_the_access_to_the_backups_is_rotated_under_a_new_name(fleet, worker):
    text, host = start_with_data(fleet), fleet.hosts[1].internals
    before = host.parts[DataKeeper].read_declaration("web").backups

    assert (
        "rotate secret backup_access"
        in apply(fleet, text, "--yes", "--rotate=backup_access").stdout
    )

    after = host.parts[DataKeeper].read_declaration("web").backups
    assert after.access_name != before.access_name
    assert read_location(host, after, "db") == read_location(host, before, "db")
    apply(fleet, text, "--dry-run")


def test_a_host_that_is_given_up_during_a_build_is_replaced_by_the_same_command(
    fleet, worker, monkeypatch
):
    start_with_data(fleet)
    replacement = add_host(fleet)

    def build(*_):
        fleet.lose_host(fleet.hosts[1])
        fleet.wait(60)
        return Releases(lines=(PlanLine("build", "web", ""),))

    monkeypatch.setattr("stead.apply.plan_inputs.find_releases", build)
    apply(fleet, render({"h1": ["web"], "h3": ["db"]}), "--yes")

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


@pytest.mark.parametrize("role_table", ["", "[role.db]"])
@pytest.mark.parametrize(("name", "host"), [("store", 0), ("store", 1), ("db", 1)])
def test_a_reverted_move_brings_the_newer_data_back(fleet, worker, role_table, name, host):
    def render_db(name, host, settings):
        hosts = {"h1": [], "h2": []} | {f"h{host + 1}": ["db"]}
        services = {name: {"ident": "t/db", "roles": ["db"], **settings}}
        return dumps({"hosts": hosts, "service": services}) + role_table

    original = render_db("db", 0, {})
    apply(fleet, original, "--yes")
    (get_data_dir(fleet.hosts[0], "db") / "1").touch()
    fleet.wait(30)
    apply(fleet, render_db(name, host, {} if name == "db" else {"data-from": "db"}), "--yes")
    (get_data_dir(fleet.hosts[host], name) / "2").touch()
    fleet.wait(30)

    apply(fleet, original, "--yes")

    assert list_data(fleet.hosts[0], "db") == {"1", "2"}


def test_a_host_does_not_reboot_for_patches_while_it_restores(fleet, worker, monkeypatch):
    start_with_data(fleet)
    window = {"reboot-at": "* * * * *", "reboot-single-instances": True}
    apply(fleet, render({"h1": ["web"], "h2": ["db"]}, window), "--yes")
    host = fleet.hosts[1]
    monkeypatch.setattr(data_worker, "TASK_S", (120, 120))
    # The command first asks for the backup's description, which takes one task.
    fleet.world.after(130, lambda: setattr(host, "needs_reboot", True))

    assert host.stead("fleet", "restore", "--service=db", "--yes").returncode == 0

    fleet.until("the host has rebooted", lambda: host.boot_count == 2)


def test_a_returning_host_that_reads_a_former_locations_access_is_no_obstacle(fleet, worker):
    start_with_data(fleet)
    moved = {"backup-to": f"{LOCATION}/2"}
    apply(fleet, render({"h1": ["web"], "h2": ["db"]}, moved), "--yes")
    assert fleet.hosts[1].stead("fleet", "backup", "--service=db").returncode == 0
    fleet.hosts[1].power_off()
    add_host(fleet)
    fleet.wait(60)
    text = render({"h1": ["web"], "h3": ["db"]}, moved)
    apply(fleet, text, "--yes")
    fleet.hosts[1].power_on()
    fleet.wait(60)

    apply(fleet, text, "--yes")


def test_a_renamed_service_must_say_what_becomes_of_its_data(fleet, worker):
    text = (
        start_with_data(fleet).replace("service.db", "service.store").replace("db.de", "store.de")
    )
    refuse(fleet, text, ConflictError.exit_code, "--yes")
    steps = plan(fleet, text.replace("[service.store]", '[service.store]\ndata-from = ""'))
    assert "move the data of db" not in steps


def place(fleet, *hosts, code=0, **settings):
    """Give the service to these hosts, on a host that can pass its key on."""
    roles = {host.name: ["db"] * (host in hosts) for host in fleet.hosts}
    service = {"ident": "t/db", "roles": ["db"], **settings}
    file = {"fleet": {"name": "fleet", "backup-to": LOCATION}, "hosts": roles}
    text = dumps(file | {"service": {"db": service}})
    results = (host.stead("apply", "-", "--yes", stdin=text) for host in fleet.hosts)
    result = next(item for item in results if item.returncode != DeniedError.exit_code)
    assert result.returncode == code, result.stderr
    fleet.wait(20)


def write(fleet, host, name):
    """Write a file, and wait until it is in a backup."""
    get_data_dir(host, "db").mkdir(parents=True, exist_ok=True)
    (get_data_dir(host, "db") / name).touch()
    fleet.wait(30)
    host.stead("fleet", "backup")


def test_one_of_several_new_hosts_gets_the_data(fleet, worker):
    first, *others = *fleet.hosts, add_host(fleet)
    place(fleet, first)
    write(fleet, first, "1")
    place(fleet, *others, **SEPARATE)
    assert sorted(len(list_data(host, "db")) for host in others) == [0, 1]


@pytest.mark.parametrize("next_step", ["move", "move back", "lose"])
def test_a_former_member_no_longer_has_the_current_data(fleet, worker, next_step):
    former, current, new = *fleet.hosts, add_host(fleet)
    place(fleet, former, current, **SEPARATE)
    write(fleet, former, "1")
    place(fleet, current)
    write(fleet, current, "2")
    if next_step == "lose":
        fleet.lose_host(current)
        fleet.wait(60)
    target = former if next_step == "move back" else new
    place(fleet, target)
    assert list_data(target, "db") == {"2"}


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_job_gets_its_data_before_its_first_run(fleet, worker, is_lost):
    new, old = fleet.hosts
    place(fleet, old, cron="0 0 1 1 *")
    write(fleet, old, "1")
    if is_lost:
        fleet.lose_host(old)
        fleet.wait(60)
    place(fleet, new, cron="0 0 1 1 *")
    assert list_data(new, "db") == {"1"}
    assert worker.backups[f"{LOCATION}/fleet.fleet", "db"][-1].names == {"1"}


def test_leftover_data_needs_a_decision_but_an_attached_disk_does_not(fleet, worker):
    with_leftovers, old, with_disk = *fleet.hosts, add_host(fleet)
    place(fleet, old)
    write(fleet, old, "1")
    write(fleet, with_leftovers, "9")
    fleet.lose_host(old)
    fleet.wait(60)
    place(fleet, with_leftovers, code=UnavailableError.exit_code)
    assert with_leftovers.process("db") is None

    (get_data_dir(old, "db") / "2").touch()
    shutil.copytree(get_data_dir(old, "db"), get_data_dir(with_disk, "db"))
    place(fleet, with_disk)
    assert list_data(with_disk, "db") == {"1", "2"}


def test_a_replaced_directory_is_restored_and_the_former_one_is_outdated(fleet, worker):
    host = fleet.hosts[0]
    directory, disk = get_data_dir(host, "db"), host.root.path / "disk"
    place(fleet, host)
    write(fleet, host, "1")

    def reboot_after(action):
        host.power_off()
        action()
        host.power_on()
        fleet.until("it serves", lambda: host.is_up and host.serves("db"))

    reboot_after(lambda: directory.rename(disk))
    assert list_data(host, "db") == {"1"}
    write(fleet, host, "2")
    reboot_after(lambda: (shutil.rmtree(directory), disk.rename(directory)))
    assert list_data(host, "db") == {"1", "2"}


@pytest.mark.parametrize(
    ("service", "settings"),
    [
        ({}, {"name": "shop", "backup-to": "gs://bucket"}),
        ({}, {"backup-to": LOCATION}),
        ({}, {"name": "shop", "backup-to": LOCATION, "backup-at": "3:30"}),
        ({"data-from": "web"}, {}),
        ({"data-from": "old", "disposable-data": True}, {}),
    ],
)
def test_contradictory_keys_are_refused(service, settings):
    with pytest.raises(FormatError):
        build_file(service, fleet=settings)


@pytest.mark.parametrize(
    ("remedy", "names"),
    [(("fleet", "restore", "--yes"), {"1"}), (("svc", "accept-data", "db"), set())],
)
def test_an_emptied_service_with_backups_waits_for_a_decision(fleet, worker, remedy, names):
    host = fleet.hosts[0]
    place(fleet, host)
    write(fleet, host, "1")

    def reboot():
        host.power_off()
        host.power_on()
        fleet.wait(180)

    for path in get_data_dir(host, "db").iterdir():
        path.unlink()
    reboot()
    assert host.process("db") is None
    assert host.stead("fleet", "status", "--check").returncode == 12
    assert json.loads(host.stead("incident", "list", "--json").stdout)["incidents"]

    assert host.stead(*remedy).returncode == 0
    fleet.wait(30)
    reboot()
    assert host.serves("db")
    assert list_data(host, "db") == names


def test_the_plan_promises_no_restore_from_a_former_location(fleet, worker):
    start_with_data(fleet)
    fleet.lose_host(fleet.hosts[1])
    fleet.wait(60)

    def list_data_actions(location):
        steps = plan(fleet, render({"h1": ["web", "db"]}, {"backup-to": location}))
        return [step["act"] for step in steps.values() if step["subject"] == "the data of db"]

    assert list_data_actions(LOCATION) == ["restore"]
    assert list_data_actions(f"{LOCATION}-new") == ["lose"]


def test_a_corrected_location_is_searched_again(fleet, worker):
    start_with_data(fleet)
    fleet.lose_host(fleet.hosts[1])
    fleet.wait(60)
    hosts = {"h1": ["web", "db"]}
    mistaken = render(hosts, {"backup-to": f"{LOCATION}-new"})
    apply(fleet, mistaken, "--yes", code=UnavailableError.exit_code)
    apply(fleet, render(hosts), "--yes")
    assert list_data(fleet.hosts[0], "db") == {"1"}


@pytest.mark.parametrize(("location", "count"), [("/var/backups/mine", 1), (LOCATION, 0)])
@pytest.mark.parametrize("is_lost", [False, True])
def test_the_plan_says_that_backups_in_a_directory_leave_with_their_host(
    fleet, worker, location, count, is_lost
):
    def list_risks(hosts):
        result = apply(fleet, render(hosts, {"backup-to": location}), "--dry-run", code=12)
        return [line for line in result.stdout.splitlines() if "accept lost backups of db" in line]

    apply(fleet, render({"h1": ["web"], "h2": ["db"]}, {"backup-to": location}), "--yes")
    write(fleet, fleet.hosts[1], "1")
    fleet.wait(5)
    assert not list_risks({"h1": ["web"], "h2": ["db", "web"]})
    assert not list_risks({"h1": ["web", "db"], "h2": []})
    if is_lost:
        fleet.lose_host(fleet.hosts[1])
        fleet.wait(60)

    risks = list_risks({"h1": ["web", "db"]})

    assert ["h2" in line for line in risks] == [True] * count


@pytest.mark.parametrize(("location", "count"), [("/var/backups/mine", 1), (LOCATION, 0)])
def test_a_host_that_takes_over_backs_up_to_its_directory_at_once(fleet, worker, location, count):
    settings = {"backup-to": location, "backup-at": "0 0 1 1 *"}
    apply(fleet, render({"h1": ["db", "web"], "h2": ["db"]}, settings), "--yes")
    fleet.wait(60)
    saved = worker.backups[f"{location}/fleet.fleet", "db"]
    count_before = len(saved)
    responsible = min(fleet.hosts, key=lambda host: host.internals.sys.member_id)

    assert responsible.stead("svc", "stop", "db").returncode == 0
    fleet.wait(120)

    assert len(saved) == count_before + count


@pytest.mark.parametrize(
    ("ident", "needs", "count"),
    [
        ("t/web", {}, 0),
        ("t/web", {"local_files": ("uploads",)}, 1),
        ("t/web", {"has_data_variable": True}, 1),
        ("stead/web-server", {"local_files": ("certificates",)}, 0),
    ],
)
def test_data_without_backups_is_a_risk_to_accept(ident, needs, count):
    file = CompletedFleet.start_from(build_file({"ident": ident}))
    file = replace(file, needs={"web": PackageNeeds(release="", **needs)})
    assert (
        len(
            [
                *plan_data_risks(
                    CompletedFleet.start_from(file), Declaration(), RingState.build_empty("")
                )
            ]
        )
        == count
    )


@pytest.mark.parametrize(
    ("line", "is_found"),
    [
        ("export DATA_DIR={{sh pkg.svc_data_path}}", True),
        ('STORE="{{ pkg.svc_data_path }}" exec app', True),
        ("export HOME={{sh pkg.svc_data_path}}", False),
        ("export XDG_CACHE_HOME={{sh pkg.svc_data_path}}/.cache", False),
        ("# export DATA_DIR={{sh pkg.svc_data_path}}", False),
    ],
)
def test_a_variable_with_the_data_directory_is_a_sign_of_data(line, is_found):
    assert has_data_variable(f"cd app\n{line}\n") == is_found


def test_a_supplied_key_replaces_that_of_a_stack(environ, monkeypatch):
    monkeypatch.delenv(local_backup_keys.KEY_VARIABLE, raising=False)
    assert backup_keys.list_available_keys("fleet", "stored") == ["stored"]
    monkeypatch.setenv(local_backup_keys.KEY_VARIABLE, "new")
    assert backup_keys.list_available_keys("fleet", "stored") == ["new"]


def test_a_job_without_a_terminal_must_supply_the_key_of_a_new_location(fleet, worker, environ):
    text = render({"h1": ["web"], "h2": ["db"]})
    environ["XDG_STATE_HOME"] = str(fleet.hosts[0].root.path / "runner")
    del environ["STEAD_BACKUP_KEY"]
    refuse(fleet, text, UsageError.exit_code, "--yes")
    environ |= BACKUP_KEY
    apply(fleet, text, "--yes")
