"""A fleet restores the backups of another environment, of a local copy and of a former name."""

from contextlib import suppress

import psycopg
import pytest

from stead.apply.backup_keys import derive_service_key
from stead.hosts.restore_time import format_at
from steadlib.errors import UnavailableError
from supervisor.base import clock
from supervisor.model.backups.source_paths import get_transfers_dir
from tests.support.fleet.namespaces import find_namespace_obstacle
from tests.support.plans.data_fleet import BACKUP_KEY, start_data_fleet

pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(bool(skip_reason := find_namespace_obstacle()), reason=skip_reason),
]


def describe_files(directory):
    """Return the times of all entries. A lock that has come and gone changes its directory's."""
    return {path: path.stat().st_mtime_ns for path in directory.rglob("*")}


def find_traces(root, service):
    """Return the transfers on a host, and its files with the source's key."""
    key, traces = derive_service_key(BACKUP_KEY, service).encode(), []
    for name in ("service-data", "sup", "cache/artifacts"):
        for path in filter(lambda path: path.is_file(), (root.path / name).rglob("*")):
            with suppress(FileNotFoundError):
                if key in path.read_bytes():
                    traces.append(path)
    return [*traces, *get_transfers_dir(root).glob("*")]


def test_staging_gets_a_moment_of_production_and_keeps_its_own_logins_and_settings(tmp_path):
    with start_data_fleet(tmp_path, "postgresql", "uploads") as live, live.start_staging() as stage:
        live.add_host(0, "db", "files")
        live.apply()
        del stage.file["fleet"]["backup-to"]
        stage.replicate()
        stage.add_host(5, "db", "files")
        stage.add_host(6, "db")
        stage.add_host(7, "db")
        stage.apply()
        live.query("ALTER SYSTEM SET work_mem = '7MB'", autocommit=True)
        with live.writing("postgresql", "uploads"):
            live.await_backup("postgresql")
            live.await_log()
        live.command("fleet", "backup")
        rows, uploads, moment = live.list_rows(), live.list_uploads(0), clock.wall()
        live.query("DELETE FROM numbers")
        (live.root(0).service("uploads") / f"data/{min(uploads)}").unlink()
        with live.writing("postgresql"):
            live.await_log()
        repositories = [tmp_path / "backups/prod.fleet" / name for name in live.file["service"]]
        before, starts = list(map(describe_files, repositories)), live.count_starts()

        at, leader = f"--at={format_at(moment)}", stage.find_leader()
        stage.restore_from(live, "--service=postgresql", at, on=leader)
        stage.restore_from(live, "--service=uploads", at, on=5)

        assert [stage.list_rows(on=number) for number in stage.hosts] == [rows] * 3
        assert stage.list_uploads(5) == uploads
        assert stage.query("SHOW work_mem") == ["4MB"]
        stage.password, password = live.password, stage.password
        with pytest.raises(psycopg.OperationalError):
            stage.list_rows()
        stage.password = password
        assert (list(map(describe_files, repositories)), live.count_starts()) == (before, starts)
        assert rows.isdisjoint(live.list_rows())
        assert find_traces(stage.root(leader), "postgresql") == []
        stage.command("fleet", "backup", "--service=postgresql", "--test", on=stage.find_leader())
        stage.command("fleet", "status", "--check")


def test_staging_reads_the_backups_on_a_host_at_a_shared_location_and_in_a_copy(tmp_path):
    with start_data_fleet(tmp_path, "uploads") as live, live.start_staging() as stage:
        location = live.file["fleet"].pop("backup-to")
        live.add_host(0, "files")
        live.apply()
        stage.add_host(5, "files")
        stage.apply()

        def save_more(*options):
            with live.writing("uploads"):
                live.await_backup("uploads")
            live.command("fleet", "backup", *options)
            return live.list_uploads(0)

        copied = save_more(f"--copy-to={tmp_path / 'copy'}")
        uploads = save_more()
        stage.restore_from(live, "--service=uploads")
        assert stage.list_uploads(5) == uploads

        live.command("fleet", "restore", f"--from={tmp_path / 'copy'}", "--yes")
        assert live.list_uploads(0) == copied

        live.file["fleet"]["backup-to"] = location
        live.apply()
        uploads = save_more(f"--copy-to={tmp_path / 'copy'}")
        stage.restore_from(live)
        assert stage.list_uploads(5) == uploads

        later = save_more()
        live.crash(0)
        stage.restore_from(live, f"--from={tmp_path / 'copy'}")
        assert stage.list_uploads(5) == uploads
        stage.restore_from(live)
        assert stage.list_uploads(5) == later
        assert find_traces(stage.root(5), "uploads") == []
        stage.command("fleet", "backup", "--test")

        del live.file["fleet"]["backup-to"], stage.file["fleet"]["backup-to"]
        stage.restore_from(live, code=UnavailableError.exit_code)


def test_a_moment_from_before_a_rename_and_two_changes_of_leader_is_restored(tmp_path):
    with start_data_fleet(tmp_path, "postgresql") as fleet:
        services, configs = fleet.file["service"], fleet.file["config"]
        admin = fleet.file["secret"]["admin"]

        def rename(former, name):
            services[name] = services.pop(former)
            configs[f"{name}.default"] = configs.pop(f"{former}.default")
            admin["keys"] = [f"{name}.default:superuser_password"]

        def is_archived(moment):
            catalog = fleet.hosts[0].send_command("data backups", service="db")
            return any(since <= moment <= until for since, until in catalog["log_ranges"])

        rename("postgresql", "db")
        for number in range(3):
            fleet.add_host(number, *(["db"] if number == 0 else []))
        fleet.apply()
        with fleet.writing("postgresql"):
            fleet.until("the log is archived", lambda: is_archived(clock.wall() - 10))
        rows, moment = fleet.list_rows(), clock.wall()
        fleet.query("DELETE FROM numbers")
        fleet.until("the moment is archived", lambda: is_archived(moment))
        rename("db", "postgresql")
        services["postgresql"]["data-from"] = "db"
        fleet.apply()
        del services["postgresql"]["data-from"]
        fleet.replicate()
        fleet.apply()
        fleet.file["hosts"] = {f"h{number}": ["db"] for number in range(3)}
        fleet.apply()
        for successor in (1, 2):
            fleet.command("lease", "promote", "postgresql.default", f"h{successor}")
            fleet.until("the leader changes", lambda: fleet.find_leader() == successor)  # noqa: B023
            with fleet.writing("postgresql"):
                fleet.await_log()

        listed = fleet.list_backups(on=2)
        fleet.command("fleet", "restore", f"--at={format_at(moment)}", "--yes", on=2)

        assert 0 in {row["generation"] for row in listed}
        assert [fleet.list_rows(on=number) for number in fleet.hosts] == [rows] * 3
        fleet.command("fleet", "backup", "--test", on=fleet.find_leader())


@pytest.mark.parametrize("has_location", [True, False])
def test_a_copy_has_the_backups_from_before_a_rename(tmp_path, has_location):
    with start_data_fleet(tmp_path, "uploads") as fleet:
        if not has_location:
            del fleet.file["fleet"]["backup-to"]
        services, copy = fleet.file["service"], tmp_path / "copy"
        fleet.add_host(0, "files")
        fleet.apply()
        with fleet.writing("uploads"):
            fleet.await_backup("uploads")
        fleet.command("fleet", "backup")
        first = fleet.list_backups()[-1]["id"]
        services["files"] = services.pop("uploads") | {"data-from": "uploads"}
        fleet.apply()
        for _ in range(2):
            fleet.command("fleet", "backup", f"--copy-to={copy}")

        assert len(list(copy.glob("*/*/snapshots"))) == 2
        fleet.command("fleet", "restore", f"--from={copy}", first, "--yes")
