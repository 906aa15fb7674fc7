"""Backups follow a service's data to another name or host, and outlast the service."""

import json
import re
import tomllib
from unittest.mock import Mock

import pytest

from hart.toml import dumps
from stead.apply.ring import Ring
from stead.cli.fleet import backup, remove_host
from steadlib.errors import ConflictError, NotFoundError, ServiceError, UnavailableError, UsageError
from supervisor.api.commands.handlers import HANDLERS
from supervisor.base import clock
from supervisor.fleet.core import host_reports
from supervisor.fleet.data import keeper
from supervisor.model.backups.moments import describe_moment
from supervisor.model.backups.source_paths import get_transfers_dir
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.data_worker import (
    BACKUP_KEY,
    LOCATION,
    get_data_dir,
    list_data,
    write_dated,
)
from tests.support.sim.fleet.fleet_files import add_host, apply, create_token, refuse

pytestmark = pytest.mark.simulation
fleet, environ = fleet_files.fleet, fleet_files.environ
LONG = pytest.mark.long


@pytest.fixture(autouse=True)
def _provide_key(environ):
    environ |= BACKUP_KEY


def render(location, host="h1", **sources):
    """Return a file with these services, each with its `data-from` unless that is None."""
    services = {
        name: {"ident": "t/db", "roles": ["db"]} | ({} if source is None else {"data-from": source})
        for name, source in sources.items()
    }
    config = {f"{name}.default": {"port": 9000 + ord(name[0])} for name in sources}
    settings = {"name": "fleet"} | ({"backup-to": location} if location else {})
    hosts = {host: ["db"]}
    return dumps({"fleet": settings, "hosts": hosts, "service": services, "config": config})


def list_ids(host, service):
    output = run(host, "fleet", "backup", "--list", f"--service={service}", "--json")
    return [row["id"] for row in json.loads(output)]


def save(fleet, host, service, name):
    """Add a file to a service's data, and return the ID of a backup that has it."""
    (get_data_dir(host, service) / name).touch()
    fleet.wait(30)
    run(host, "fleet", "backup", f"--service={service}")
    return list_ids(host, service)[-1]


def restore(host, service, *options):
    result = host.stead("fleet", "restore", f"--service={service}", *options, "--yes")
    print(result.stdout, result.stderr)
    return result.returncode


@pytest.mark.parametrize("location", [LOCATION, pytest.param("", marks=LONG)])
def test_a_backup_from_before_two_renames_is_listed_and_restored(fleet, location):
    host = fleet.hosts[0]
    apply(fleet, render(location, a=None), "--yes")
    first = save(fleet, host, "a", "1")
    apply(fleet, render(location, b="a"), "--yes")
    second = save(fleet, host, "b", "2")
    apply(fleet, render(location, c="b"), "--yes")
    apply(fleet, render(location, c=None), "--dry-run")
    save(fleet, host, "c", "3")

    assert {first, second} < set(list_ids(host, "c"))
    assert (restore(host, "c", second), list_data(host, "c")) == (0, {"1", "2"})
    assert (restore(host, "c", first), list_data(host, "c")) == (0, {"1"})


@LONG
@pytest.mark.parametrize("location", [LOCATION, ""])
def test_a_moment_gets_the_files_that_only_the_live_data_has(fleet, location):
    host = fleet.hosts[0]
    apply(fleet, render(location, a=None), "--yes")
    save(fleet, host, "a", "1")
    write_dated(host, "a", "2")
    fleet.wait(120)
    write_dated(host, "a", "3")

    point = json.loads(run(host, "fleet", "restore", "--at=1m", "--yes", "--json"))

    assert list_data(host, "a") == {"1", "2"}
    assert (point["files_at"] > point["at"], point["missing_until"]) == (True, 0)


@LONG
@pytest.mark.parametrize("has_id", [False, True])
def test_a_later_moment_has_its_files_after_a_restore_of_an_earlier_one(fleet, has_id):
    host = fleet.hosts[0]
    apply(fleet, render(LOCATION, a=None), "--yes")
    first = save(fleet, host, "a", "1")
    fleet.wait(120)
    run(host, "fleet", "backup")
    write_dated(host, "a", "2")
    fleet.wait(10)
    right_moment = describe_moment(clock.wall())
    fleet.wait(10)
    write_dated(host, "a", "3")

    run(host, "fleet", "restore", first if has_id else "--at=100s", "--yes")
    run(host, "fleet", "restore", f"--at={right_moment}", "--yes")

    assert list_data(host, "a") == {"1", "2"}
    tasks = [item.task for saved in fleet.data_worker.backups.values() for item in saved]
    assert any(not task.may_expire for task in tasks)


@LONG
@pytest.mark.parametrize("choice", ["--at=100s", "--at=latest", "the ID", "the newest"])
def test_a_wrong_restore_can_be_undone(fleet, choice):
    host = fleet.hosts[0]
    apply(fleet, render(LOCATION, a=None), "--yes")
    first = save(fleet, host, "a", "1")
    fleet.wait(120)
    write_dated(host, "a", "2")
    run(host, "fleet", "backup")
    fleet.wait(5)
    write_dated(host, "a", "3")
    fleet.wait(30)
    options = {"the ID": [first], "the newest": []}.get(choice, [choice])
    restored = {"1"} if choice in ("--at=100s", "the ID") else {"1", "2"}

    point = json.loads(run(host, "fleet", "restore", *options, "--yes", "--json"))
    assert list_data(host, "a") == restored
    point = json.loads(run(host, "fleet", "restore", point["undo_id"], "--yes", "--json"))
    assert list_data(host, "a") == {"1", "2", "3"}

    assert (restore(host, "a", point["undo_id"]), list_data(host, "a")) == (0, restored)
    assert restore(host, "a", "undo-00000000") == NotFoundError.exit_code
    assert restore(host, "a", point["undo_id"], "--with-release") == UsageError.exit_code


@LONG
def test_a_restore_from_another_source_is_undone_without_a_backup(fleet):
    host = fleet.hosts[0]
    apply(fleet, render("", a=None, b=None), "--yes")
    save(fleet, host, "a", "1")
    options = ("--service=b", "--from-service=a", "--yes", "--json")
    point = json.loads(run(host, "fleet", "restore", *options))

    assert (restore(host, "b", point["undo_id"]), list_data(host, "b")) == (0, set())


@LONG
def test_a_failed_backup_leaves_a_gap_that_the_plan_names(fleet, monkeypatch):
    host = fleet.hosts[0]
    apply(fleet, render(LOCATION, a=None), "--yes")
    save(fleet, host, "a", "1")
    write_dated(host, "a", "2")
    fleet.wait(120)
    failure = UnavailableError("the backup location", "is full")
    monkeypatch.setattr(fleet.data_worker, "_back_up", Mock(side_effect=failure))

    unconfirmed = host.stead("fleet", "restore", "--at=1m")
    point = json.loads(run(host, "fleet", "restore", "--at=1m", "--yes", "--json"))

    assert unconfirmed.returncode == ConflictError.exit_code
    assert unconfirmed.stderr.count(describe_moment(point["at"])) == 2  # It also begins the gap.
    assert list_data(host, "a") == {"1"}
    assert point["files_at"] == point["at"] < point["missing_until"]


@LONG
def test_a_rebuilt_fleet_knows_the_former_names(fleet):
    apply(fleet, render(LOCATION, a=None), "--yes")
    first = save(fleet, fleet.hosts[0], "a", "1")
    apply(fleet, render(LOCATION, b="a"), "--yes")
    save(fleet, fleet.hosts[0], "b", "2")
    for host in list(fleet.hosts):
        fleet.lose_host(host)
    host = add_host(fleet)
    text = render(LOCATION, host.name, b=None)

    run(host, "apply", "-", "--yes", stdin=text)

    assert (restore(host, "b", first), list_data(host, "b")) == (0, {"1"})
    run(host, "apply", "-", "--dry-run", stdin=text)


@LONG
def test_the_backups_of_a_new_service_with_a_former_name_are_not_the_old_datas(fleet):
    host = fleet.hosts[0]
    apply(fleet, render(LOCATION, a=None), "--yes")
    first = save(fleet, host, "a", "1")
    apply(fleet, render(LOCATION, b="a"), "--yes")
    save(fleet, host, "b", "2")
    apply(fleet, text := render(LOCATION, a="", b=None), "--yes", "--wait=0")
    fleet.wait(60)
    host.stead("svc", "accept-data", "a")
    other = save(fleet, host, "a", "9")

    assert {first, other}.intersection(list_ids(host, "b")) == {first}
    assert restore(host, "b", other) == NotFoundError.exit_code
    apply(fleet, text, "--dry-run")


@LONG
def test_a_moment_of_a_former_name_is_refused_without_the_key(fleet, environ):
    host = fleet.hosts[0]
    apply(fleet, render(LOCATION, a=None), "--yes")
    save(fleet, host, "a", "1")
    fleet.wait(600)
    apply(fleet, render(LOCATION, b="a"), "--yes")
    save(fleet, host, "b", "2")
    fleet.wait(10)
    key, environ["STEAD_BACKUP_KEY"] = environ["STEAD_BACKUP_KEY"], "1" * 64

    assert restore(host, "b", "--at=5m") == UsageError.exit_code
    assert (restore(host, "b", "--at=1s"), list_data(host, "b")) == (0, {"1", "2"})
    environ["STEAD_BACKUP_KEY"] = key
    assert (restore(host, "b", "--at=5m"), list_data(host, "b")) == (0, {"1"})


@LONG
def test_a_backup_that_has_stayed_on_a_former_host_is_restored(fleet, environ, monkeypatch):
    old, new = fleet.hosts
    create_token(fleet, environ)
    apply(fleet, render("", a=None), "--yes")
    first = save(fleet, old, "a", "1")
    apply(fleet, render("", "h2", a=None), "--yes")
    save(fleet, new, "a", "2")
    with monkeypatch.context() as patch:
        patch.delitem(HANDLERS, "data discard")  # Stead 0.5.0 would restore its own backup.
        assert (restore(old, "a", first), list_data(new, "a")) == (
            UnavailableError.exit_code,
            {"1", "2"},
        )

    assert (restore(old, "a", first), list_data(new, "a")) == (0, {"1"})
    assert [path for host in fleet.hosts for path in get_transfers_dir(host.root).glob("*")] == []


@LONG
@pytest.mark.parametrize("location", [LOCATION, ""])
def test_a_removed_services_backups_are_listed_and_restored_into_another(fleet, environ, location):
    host = fleet.hosts[0]
    apply(fleet, render(location, a=None, b=None), "--yes")
    first = save(fleet, host, "a", "1")
    apply(fleet, render(location, b=None), "--yes")

    assert first in list_ids(host, "a")
    assert (restore(host, "b", "--from-service=a"), list_data(host, "b")) == (0, {"1"})
    assert (
        host.stead("fleet", "backup", "--list", "--service=x").returncode == NotFoundError.exit_code
    )


def test_one_refusal_names_all_that_a_rename_lacks(fleet, environ):
    apply(fleet, render(LOCATION, a=None), "--yes")
    (get_data_dir(fleet.hosts[0], "a") / "1").touch()
    fleet.wait(30)
    environ["STEAD_BACKUP_KEY"] = "1" * 64

    result = refuse(fleet, render(LOCATION, b=None), ConflictError.exit_code, "--yes")

    assert 'data-from = "a"' in result.stderr
    assert "STEAD_BACKUP_KEY" in result.stderr
    refuse(fleet, render(LOCATION, b="a"), UsageError.exit_code, "--yes")


@LONG
def test_a_reused_name_has_only_the_backups_of_its_present_data(fleet):
    host = fleet.hosts[0]
    apply(fleet, render(LOCATION, a=None, b=None), "--yes")
    own = save(fleet, host, "b", "2")
    removed = save(fleet, host, "a", "1")
    fleet.wait(1200)
    apply(fleet, render(LOCATION, b=None), "--yes")
    apply(fleet, render(LOCATION, a="b"), "--yes")
    save(fleet, host, "a", "3")

    assert (restore(host, "a", "--at=15m"), list_data(host, "a")) == (0, {"2"})
    assert {own, removed}.intersection(list_ids(host, "a")) == {own}
    apply(fleet, text := render(LOCATION, c="a"), "--yes")
    assert {own, removed}.intersection(list_ids(host, "c")) == {own}
    apply(fleet, text, "--dry-run")


@LONG
@pytest.mark.parametrize("has_directory", [True, False])
def test_a_former_hosts_backup_does_not_replace_an_unreachable_ones(
    fleet, environ, tmp_path, has_directory
):
    """`--from-service` searches in the same way as `--from-env`."""
    old, new = fleet.hosts
    create_token(fleet, environ)
    location = str(tmp_path / "backups") if has_directory else ""
    document = tomllib.loads(render(location, a=None, b=None))
    apply(fleet, dumps(document), "--yes")
    first = save(fleet, old, "a", "1")
    document["hosts"]["h2"] = document["service"]["a"]["roles"] = ["other"]
    apply(fleet, dumps(document), "--yes")
    save(fleet, new, "a", "2")
    save(fleet, old, "b", "9")
    repository = tmp_path / "backups/fleet.fleet/a"  # The simulated worker writes no files.
    repository.mkdir(parents=True, exist_ok=True)
    (repository / "config").write_text("a repository")
    new.power_off()
    fleet.wait(120)

    assert restore(old, "b", "--from-service=a") == UnavailableError.exit_code
    assert (restore(old, "b", "--from-service=a", first), list_data(old, "b")) == (0, {"1"})


def list_incomplete(host, service, code):
    result = host.stead("fleet", "backup", "--list", f"--service={service}", "--json")
    assert result.returncode == code, result.stderr
    rows, _ = json.JSONDecoder().raw_decode(result.stdout)
    return [row["id"] for row in rows]


@LONG
def test_a_list_without_a_former_names_backups_fails_after_its_rows(fleet, environ):
    host = fleet.hosts[0]
    apply(fleet, render(LOCATION, a=None), "--yes")
    save(fleet, host, "a", "1")
    apply(fleet, render(LOCATION, b="a"), "--yes")
    second = save(fleet, host, "b", "2")
    environ["STEAD_BACKUP_KEY"] = "1" * 64

    assert second in list_incomplete(host, "b", UsageError.exit_code)


@LONG
def test_a_bucket_is_listed_without_the_services_host(fleet, environ):
    lost, other = fleet.hosts
    create_token(fleet, environ)
    apply(fleet, render(LOCATION, a=None), "--yes")
    first = save(fleet, lost, "a", "1")
    lost.power_off()
    fleet.wait(120)
    environ |= {"STEAD_BACKUP_ACCESS_KEY_ID": "id", "STEAD_BACKUP_SECRET_ACCESS_KEY": "secret"}

    assert first in list_ids(other, "a")


@LONG
def test_a_list_without_the_backups_on_an_unreachable_host_fails_after_its_rows(fleet, environ):
    old, new = fleet.hosts
    create_token(fleet, environ)
    apply(fleet, render("", a=None), "--yes")
    first = save(fleet, old, "a", "1")
    apply(fleet, render("", "h2", a=None), "--yes")
    save(fleet, new, "a", "2")
    new.power_off()
    fleet.wait(120)

    assert first in list_incomplete(old, "a", UnavailableError.exit_code)


def move(fleet, environ, location=""):
    """Move `a` from the first host to the second, and return the ID of a backup on each."""
    old, new = fleet.hosts
    create_token(fleet, environ)
    apply(fleet, render(location, a=None), "--yes")
    first = save(fleet, old, "a", "1")
    apply(fleet, render(location, "h2", a=None), "--yes")
    return first, save(fleet, new, "a", "2")


def create_repository(location):
    repository = location / "fleet.fleet/a"  # The simulated worker writes no files.
    repository.mkdir(parents=True)
    (repository / "config").write_text("a repository")


@pytest.fixture
def copy_to(monkeypatch, tmp_path):
    """Return the option, and skip the downloads, for which the simulated worker has no files."""
    monkeypatch.setattr(backup, "download_copy", lambda *_: None)
    monkeypatch.setattr(backup, "download_former_copy", lambda *_: None)
    return f"--copy-to={tmp_path / 'copy'}"


@LONG
def test_a_list_and_a_copy_fail_without_a_former_host(fleet, environ, copy_to):
    old, new = fleet.hosts
    _, second = move(fleet, environ)
    old.power_off()
    fleet.wait(120)

    assert second in list_incomplete(new, "a", UnavailableError.exit_code)
    assert new.stead("fleet", "backup", copy_to).returncode == UnavailableError.exit_code


@LONG
def test_a_copy_from_another_host_is_refused_with_a_token(fleet, environ, copy_to):
    move(fleet, environ)

    result = fleet.hosts[1].stead("fleet", "backup", copy_to)

    assert result.returncode == UsageError.exit_code
    assert "h1" in result.stderr


@LONG
@pytest.mark.parametrize("has_directory", [True, False])
def test_a_host_that_has_never_run_the_service_is_not_needed(
    fleet, tmp_path, copy_to, has_directory
):
    host, other = fleet.hosts
    location = str(tmp_path / "backups") if has_directory else ""
    apply(fleet, render(location, a=None), "--yes")
    first = save(fleet, host, "a", "1")
    run(host, "fleet", "backup", copy_to)
    other.power_off()
    fleet.wait(120)

    assert first in list_ids(host, "a")
    run(host, "fleet", "backup", copy_to)


@LONG
def test_a_former_host_that_has_shared_the_directory_is_not_needed(fleet, environ, tmp_path):
    old, new = fleet.hosts
    create_repository(tmp_path / "backups")
    ids = move(fleet, environ, str(tmp_path / "backups"))
    del environ["STEAD_SUP_TOKEN"]

    assert set(ids) <= set(list_ids(new, "a"))
    old.power_off()
    fleet.wait(120)
    assert set(ids) <= set(list_ids(new, "a"))


@LONG
def test_hosts_of_the_previous_version_list_their_own_backups(
    fleet, environ, tmp_path, monkeypatch
):
    create_token(fleet, environ)
    document = tomllib.loads(render(str(tmp_path / "backups"), a=None))
    document["hosts"]["h2"] = ["db"]
    apply(fleet, dumps(document), "--yes")
    run(fleet.hosts[0], "fleet", "backup")
    ids = list_ids(fleet.hosts[0], "a")
    monkeypatch.delitem(HANDLERS, "data source")
    monkeypatch.setattr(host_reports, "read_member_version", lambda *_: "0.5.0")

    assert ids
    assert list_ids(fleet.hosts[0], "a") == ids


@LONG
@pytest.mark.parametrize("is_reachable", [True, False])
def test_a_list_fails_without_a_former_host_of_the_previous_version(
    fleet, environ, tmp_path, monkeypatch, is_reachable
):
    """That host has recorded no stores, and no longer has the service's key."""
    old, new = fleet.hosts
    monkeypatch.setattr(keeper, "build_stores_facts", lambda *_: {})
    _, second = move(fleet, environ, str(tmp_path / "backups"))
    monkeypatch.delitem(HANDLERS, "data source")
    monkeypatch.setattr(host_reports, "read_member_version", lambda *_: "0.5.0")
    if not is_reachable:
        old.power_off()
    fleet.wait(120)

    assert second in list_incomplete(new, "a", UnavailableError.exit_code)


@LONG
def test_a_former_name_without_backups_in_the_directory_needs_no_key(fleet, environ, tmp_path):
    host, location = fleet.hosts[0], str(tmp_path / "backups")
    apply(fleet, render("", a=None), "--yes")
    first = save(fleet, host, "a", "1")
    apply(fleet, render(location, b="a"), "--yes")
    second = save(fleet, host, "b", "2")
    environ["STEAD_BACKUP_KEY"] = "1" * 64

    assert {first, second} <= set(list_ids(host, "b"))


@LONG
def test_an_apply_fails_for_data_that_cannot_be_backed_up(fleet):
    fleet.data_worker.problem = "needs restic"
    apply(fleet, text := render("", a=None), "--yes")
    (get_data_dir(fleet.hosts[0], "a") / "1").touch()
    fleet.wait(60)

    apply(fleet, text, "--yes", code=ServiceError.exit_code)


@LONG
def test_a_database_is_saved_before_the_files_of_its_client(fleet):
    """Otherwise, the rows of the uploads between the two backups would have no files."""
    host = fleet.hosts[0]
    file = tomllib.loads(render(LOCATION, app=None, db=None))
    file["service"]["app"] |= {"ident": "t/web", "binds": ["db:db.default"]}
    apply(fleet, dumps(file), "--yes")

    statuses = json.loads(run(host, "fleet", "backup", "--json"))["services"]

    saved_at = {
        service: saved[-1].at for (_, service), saved in fleet.data_worker.backups.items() if saved
    }
    assert len(statuses) == 2
    assert saved_at["db"] < saved_at["app"]


def move_there_and_back(fleet, environ, monkeypatch):
    """Leave the newest backup on the second host, because the first one cannot make another."""
    ids = move(fleet, environ)
    failure = UnavailableError("the disk", "is full")
    monkeypatch.setattr(fleet.data_worker, "_back_up", Mock(side_effect=failure))
    fleet.hosts[0].stead("apply", "-", "--yes", stdin=render("", a=None))
    fleet.wait(30)
    (get_data_dir(fleet.hosts[0], "a") / "3").touch()
    return ids


@LONG
def test_the_newest_backup_is_that_of_any_host(fleet, environ, monkeypatch):
    host, other = fleet.hosts  # With a token, only the host itself exports its backup.
    move_there_and_back(fleet, environ, monkeypatch)
    newest = fleet.data_worker.backups["h2", "a"][-1]

    assert (restore(other, "a"), list_data(host, "a")) == (0, {"1", "2"})
    assert host.internals.parts[keeper.DataKeeper].build_status("a").saved == newest.at


@LONG
def test_the_newest_backup_is_refused_while_its_host_is_unreachable(fleet, environ, monkeypatch):
    host, other = fleet.hosts
    first, _ = move_there_and_back(fleet, environ, monkeypatch)
    other.power_off()
    fleet.wait(120)

    assert restore(host, "a") == UnavailableError.exit_code
    assert (restore(host, "a", first), list_data(host, "a")) == (0, {"1"})


@LONG
def test_the_newest_backup_needs_no_host_with_older_ones(fleet, environ):
    old, new = fleet.hosts
    move(fleet, environ)
    (get_data_dir(new, "a") / "3").touch()
    old.power_off()
    fleet.wait(120)

    assert (restore(new, "a"), list_data(new, "a")) == (0, {"1", "2"})


@LONG
def test_a_host_to_which_a_service_returns_backs_it_up_at_once(fleet, environ):
    move(fleet, environ)
    apply(fleet, render("", a=None), "--yes")
    fleet.wait(15)

    assert fleet.data_worker.backups["h1", "a"][-1].names == {"1", "2"}


def list_lost_backups(fleet, text):
    """Return the services whose backups the plan for a file gives up."""
    result = fleet.hosts[0].stead("apply", "-", "--dry-run", stdin=text)
    return re.findall(r"accept lost backups of (\w+)", result.stdout)


@LONG
@pytest.mark.parametrize(("location", "lost"), [("", ["a"]), ("/backups", ["a"]), (LOCATION, [])])
def test_only_a_plan_that_removes_a_host_gives_up_its_backups(fleet, location, lost):
    apply(fleet, render(location, a=None), "--yes")
    save(fleet, fleet.hosts[0], "a", "1")
    without_host = render(location, "h2", a=None)
    document = tomllib.loads(without_host)
    document["hosts"]["h1"] = []

    assert list_lost_backups(fleet, without_host) == lost
    assert list_lost_backups(fleet, dumps(document)) == []
    apply(fleet, dumps(document), "--yes")
    assert list_lost_backups(fleet, without_host) == lost


class DirectClient:
    """Reaches each simulated host by its member ID, as SSH does."""

    def __init__(self, fleet, host=""):
        self._fleet, self.host = fleet, host

    def on(self, host):
        return DirectClient(self._fleet, host)

    def call(self, request, *_):
        hosts = {host.internals.sys.member_id: host for host in self._fleet.hosts}
        return hosts.get(self.host, self._fleet.hosts[0]).send_command(**request)


@LONG
def test_a_purge_needs_a_new_backup_on_a_remaining_host(fleet, environ):
    old, new = fleet.hosts
    move(fleet, environ)
    (get_data_dir(new, "a") / "3").touch()
    arguments = Ring(DirectClient(fleet)), [old.internals.sys.member_id], ["root@h1"]

    remove_host.replace_backups(*arguments)
    assert fleet.data_worker.backups["h2", "a"][-1].names == {"1", "2", "3"}

    fleet.data_worker.problem = "is full"
    with pytest.raises(UnavailableError):
        remove_host.replace_backups(*arguments)


def stop(text):
    file = tomllib.loads(text)
    file["service"]["a"]["desired_state"] = "down"
    return dumps(file)


@LONG
def test_the_only_host_with_the_data_of_a_stopped_service_is_not_removed(fleet):
    apply(fleet, render(LOCATION, a=None), "--yes")
    save(fleet, fleet.hosts[0], "a", "1")
    apply(fleet, stop(render(LOCATION, a=None)), "--yes")
    moved = render(LOCATION, "h2", a=None)

    apply(fleet, stop(moved), "--yes", code=ConflictError.exit_code)

    apply(fleet, moved, "--yes")
    assert list_data(fleet.hosts[1], "a") == {"1"}


@LONG
def test_a_stopped_service_with_a_newer_backup_elsewhere_allows_a_purge(fleet, environ):
    old, _ = fleet.hosts
    move(fleet, environ)
    apply(fleet, stop(render("", "h2", a=None)), "--yes")
    fleet.wait(30)

    remove_host.replace_backups(Ring(DirectClient(fleet)), [old.internals.sys.member_id], ["h1"])

    assert fleet.data_worker.backups["h2", "a"][-1].names == {"1", "2"}


@LONG
def test_a_declined_restore_makes_no_backup_of_the_damage(fleet):
    host = fleet.hosts[0]
    apply(fleet, render(LOCATION, a=None), "--yes")
    first = save(fleet, host, "a", "1")

    assert host.stead("fleet", "restore", first).returncode

    assert list_ids(host, "a")[-1] == first
