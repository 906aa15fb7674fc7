"""With default settings, a service's data is backed up, and is never split, empty or outdated."""

import json
import shutil
import tomllib

import pytest

from hart.toml import dumps
from stead.plan import declaration
from steadlib.errors import ConflictError, NotFoundError, UnavailableError
from supervisor.fleet.data.keeper import DataKeeper
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.data_worker import BACKUP_KEY, LOCATION, get_data_dir, list_data
from tests.support.sim.fleet.fleet_files import apply, create_token, refuse
from tests.support.supervisor import simulated_holder, simulated_programs

pytestmark = pytest.mark.simulation
fleet, environ = fleet_files.fleet, fleet_files.environ
ON_HOSTS, AT_LOCATION = {}, {"backup-to": LOCATION}
SEPARATE = {"separate-data": True}
places = pytest.mark.parametrize("settings", [ON_HOSTS, AT_LOCATION], ids=["hosts", "location"])


def render(settings, service=None, host_count=1):
    return dumps(
        {
            "fleet": {"name": "fleet", **settings},
            "hosts": {"h1": ["db"], "h2": ["db"] * (host_count - 1)},
            "service": {"db": {"ident": "t/db", "roles": ["db"], **(service or {})}},
        }
    )


def write(fleet, host, name):
    (get_data_dir(host, "db") / name).touch()
    fleet.wait(15)


def succeed(host, *arguments):
    result = host.stead(*arguments)
    assert result.returncode == 0, result.stderr
    return result.stdout


def check_status(host):
    return host.stead("fleet", "status", "--check").returncode


def test_data_is_backed_up_on_its_host_without_a_setting_or_a_key(fleet):
    host = fleet.hosts[0]
    apply(fleet, render(ON_HOSTS), "--yes")
    fleet.wait(90)
    assert not fleet.data_worker.backups  # A service without data costs nothing.
    write(fleet, host, "1")
    fleet.wait(90)
    write(fleet, host, "2")

    succeed(host, "fleet", "restore", "--yes")

    assert list_data(host, "db") == {"1"}
    assert check_status(host) == 0


@pytest.mark.parametrize(
    ("settings", "service"), [({"backup-at": "never"}, {}), ({}, {"disposable-data": True})]
)
def test_backups_can_be_declined(fleet, settings, service):
    host = fleet.hosts[0]
    apply(fleet, render(settings, service), "--yes")
    write(fleet, host, "1")
    fleet.wait(90)

    assert not fleet.data_worker.backups
    assert host.stead("fleet", "backup").returncode == NotFoundError.exit_code
    exported = tomllib.loads(succeed(host, "export", "--fleet"))
    assert exported["fleet"].get("backup-at") == settings.get("backup-at")


@pytest.mark.parametrize(
    ("package", "files", "service"),
    [
        ("uploads", {"service.toml": 'data = ["app/uploads"]'}, {}),
        ("redis", {}, {}),
        ("redis", {}, {"topology": "leader"}),
        ("postgresql", {}, {}),
    ],
)
def test_unreplicated_data_on_several_hosts_is_refused(fleet, package, files, service):
    fleet.publish(f"t/{package}/1", files)
    service = {"ident": f"t/{package}", **service}
    result = refuse(fleet, render(ON_HOSTS, service, 2), ConflictError.exit_code, "--yes")
    assert "separate-data = true" in result.stderr
    for line in (SEPARATE, {"disposable-data": True}):
        apply(fleet, render(ON_HOSTS, service | line, 2), "--dry-run", code=12)


def test_a_pid_file_is_not_data(fleet):
    apply(fleet, render(ON_HOSTS), "--yes")
    write(fleet, fleet.hosts[0], "server.pid")
    apply(fleet, render(ON_HOSTS, host_count=2), "--dry-run", code=12)


def test_a_service_that_has_written_files_gets_no_second_host_unasked(fleet):
    apply(fleet, render(ON_HOSTS), "--yes")
    write(fleet, fleet.hosts[0], "1")
    refuse(fleet, render(ON_HOSTS, host_count=2), ConflictError.exit_code, "--yes")


@places
@pytest.mark.parametrize("service", [SEPARATE, {}], ids=["declared", "undeclared"])
def test_each_hosts_separate_data_is_backed_up_and_restored(fleet, environ, settings, service):
    environ |= BACKUP_KEY
    first, second = fleet.hosts
    create_token(fleet, environ)
    apply(fleet, render(settings, service, 2), "--yes")
    write(fleet, first, "1")
    write(fleet, second, "2")
    succeed(first, "fleet", "backup")
    write(fleet, first, "3")
    write(fleet, second, "4")

    assert first.stead("fleet", "restore", "--yes").returncode == ConflictError.exit_code
    succeed(first, "fleet", "restore", "--host=h1", "--yes")
    assert (list_data(first, "db"), list_data(second, "db")) == ({"1"}, {"2", "4"})
    fleet.wait(70)  # The other host may be the next to need its newest backup.

    saved = [item for items in fleet.data_worker.backups.values() for item in items]
    assert not any("4" in item.names for item in saved)
    backup_id = next(item.id for item in saved if item.names == {"2"})
    listed = json.loads(succeed(first, "fleet", "backup", "--list", "--json"))
    assert backup_id in [row["id"] for row in listed]
    point = json.loads(succeed(first, "fleet", "restore", backup_id, "--yes", "--json"))
    assert (list_data(first, "db"), list_data(second, "db")) == ({"1"}, {"2"})
    succeed(first, "fleet", "restore", point["undo_id"], "--yes")
    assert (list_data(first, "db"), list_data(second, "db")) == ({"1"}, {"2", "4"})


@pytest.mark.parametrize(("host_count", "is_replaced"), [(1, False), (2, False), (2, True)])
def test_an_emptied_service_without_backups_waits_for_a_decision(fleet, host_count, is_replaced):
    host = fleet.hosts[0]
    apply(fleet, render({"backup-at": "never"}, SEPARATE, host_count), "--yes")
    write(fleet, host, "1")
    succeed(host, "svc", "stop", "db")
    directory = get_data_dir(host, "db")
    for path in directory.iterdir():
        path.unlink()
    if is_replaced:
        directory.rename(directory.with_name("unmounted"))

    host.stead("svc", "start", "db", "--wait=10")

    assert host.process("db") is None
    assert check_status(host) == 12
    succeed(host, "svc", "accept-data", "db")
    fleet.until("it serves", lambda: host.serves("db"))


def clear_data(host):
    for path in get_data_dir(host, "db").iterdir():
        path.unlink()


@pytest.fixture
def no_notes(monkeypatch):
    """Keep the simulated service from logging its starts and signals in its data directory."""
    for module in (simulated_holder, simulated_programs):
        monkeypatch.setattr(module, "record_event", lambda *_: None)


@pytest.mark.parametrize("is_deleted_in_stop", [False, True])
def test_a_temporary_file_or_a_lock_file_prevents_no_restart(fleet, no_notes, is_deleted_in_stop):
    host = fleet.hosts[0]
    apply(fleet, render(ON_HOSTS), "--yes")
    (get_data_dir(host, "db") / "lock").touch()
    fleet.wait(40 if is_deleted_in_stop else 9.9)
    if is_deleted_in_stop:
        fleet.on_stop.append(lambda _: clear_data(host))
    else:
        clear_data(host)
    succeed(host, "svc", "restart", "db")
    assert host.serves("db")


@pytest.mark.parametrize("is_disposable", [False, True])
def test_apply_does_not_stop_a_running_service_that_could_not_start(fleet, no_notes, is_disposable):
    host = fleet.hosts[0]
    apply(fleet, render(ON_HOSTS), "--yes")
    write(fleet, host, "1")
    fleet.wait(15)
    clear_data(host)
    fleet.wait(15)
    service = {"ident": fleet.publish("t/db/2", channel="unstable")}

    refuse(fleet, render(ON_HOSTS, service), ConflictError.exit_code, "--yes")

    assert (host.serves("db"), check_status(host)) == (True, 12)
    if not is_disposable:
        succeed(host, "svc", "accept-data", "db")
        fleet.wait(2)
    apply(fleet, render(ON_HOSTS, service | {"disposable-data": is_disposable}), "--yes")
    assert host.serves("db", release=service["ident"])


def test_an_older_command_starts_no_backups_and_cannot_undo_the_defaults(fleet, monkeypatch):
    def apply_as_older(text, **options):
        with monkeypatch.context() as patch:
            patch.setattr(declaration, "DEFAULTS_VERSION", 0)
            apply(fleet, text, "--yes", **options)

    def has_backup():
        fleet.wait(120)
        (status,) = fleet.hosts[0].internals.parts[DataKeeper].list_statuses()
        return bool(status.saved)

    apply_as_older(render(ON_HOSTS))
    write(fleet, fleet.hosts[0], "1")
    assert not has_backup()
    apply(fleet, render(ON_HOSTS), "--yes")
    assert has_backup()
    apply_as_older(render(ON_HOSTS, {"jobs": "each-host"}), code=ConflictError.exit_code)


def revert_after_backup(fleet, directory, while_off=lambda: None):
    """Return a directory of the first host to its state before the last write and its backup."""
    host, snapshot = fleet.hosts[0], fleet.hosts[0].root.path.with_name("snapshot")

    def reboot_after(action):
        host.power_off()
        action()
        host.power_on()
        fleet.wait(45)

    write(fleet, host, "1")
    reboot_after(lambda: shutil.copytree(directory, snapshot, symlinks=True))
    assert host.serves("db")
    write(fleet, host, "2")
    succeed(host, "fleet", "backup")
    reboot_after(lambda: (shutil.rmtree(directory), snapshot.rename(directory), while_off()))


@pytest.mark.parametrize(
    ("settings", "is_whole_host", "remedy", "names"),
    [
        (ON_HOSTS, False, ("fleet", "restore", "--yes"), {"1", "2"}),
        (AT_LOCATION, True, ("fleet", "restore", "--at=latest", "--yes"), {"1", "2"}),
        (AT_LOCATION, True, ("svc", "accept-data", "db"), {"1"}),
    ],
)
def test_reverted_data_waits_for_a_decision(fleet, environ, settings, is_whole_host, remedy, names):
    environ |= BACKUP_KEY
    fleet.lose_host(fleet.hosts[1])
    host = fleet.hosts[0]
    text = render(settings).replace("h2 = []", "")
    apply(fleet, text, "--yes")

    revert_after_backup(fleet, host.root.path if is_whole_host else get_data_dir(host, "db"))

    assert host.process("db") is None
    assert check_status(host) == 12
    assert "svc accept-data db" in apply(fleet, text, code=UnavailableError.exit_code).stderr
    succeed(host, *remedy)
    fleet.wait(15)
    assert host.serves("db")
    assert list_data(host, "db") == names
    succeed(host, "fleet", "backup")


def test_reverted_data_never_becomes_the_newest_backup(fleet, environ):
    """The service starts although the location is down, which must not cause an outage."""
    environ |= BACKUP_KEY
    fleet.lose_host(fleet.hosts[1])
    host, worker = fleet.hosts[0], fleet.data_worker
    apply(fleet, render(AT_LOCATION).replace("h2 = []", ""), "--yes")

    revert_after_backup(fleet, host.root.path, lambda: setattr(worker, "problem", "is down"))
    assert host.serves("db")
    worker.problem = ""

    assert host.stead("fleet", "backup").returncode == ConflictError.exit_code
    assert check_status(host) == 12
    assert worker.backups[f"{LOCATION}/fleet.fleet", "db"][-1].names == {"1", "2"}
