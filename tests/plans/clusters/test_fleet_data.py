"""A fleet's data survives its hosts. Run pytest with `-s` to see the commands and measurements."""

import json
import subprocess

import pytest

from stead.hosts.restore_time import format_at
from steadlib.errors import ConflictError, DeniedError, ServiceError, UnavailableError, UsageError
from supervisor.base import clock
from tests.support.fleet.namespaces import find_namespace_obstacle
from tests.support.plans.data_fleet import start_data_fleet
from tests.support.plans.packages import build_released_plan

pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(bool(skip_reason := find_namespace_obstacle()), reason=skip_reason),
]


def test_files_move_with_their_role_and_their_name_and_return_with_a_revert(tmp_path):
    with start_data_fleet(tmp_path, "uploads") as fleet:
        fleet.add_host(0, "files")
        fleet.add_host(1)
        fleet.apply()
        with fleet.writing("uploads"):
            fleet.await_backup("uploads")
            fleet.file["hosts"] = {"h0": [], "h1": ["files"]}
            fleet.apply()
            fleet.await_writes("uploads")
            assert fleet.list_uploads(0)
            fleet.file["hosts"] = {"h0": ["files"], "h1": []}
            fleet.apply(on=1)  # Without SSH, only a reader can pass the backup key on.
            fleet.await_writes("uploads")
            print(f"writes paused for {fleet.measure_pause('uploads'):.1f} s")

            original = fleet.file["service"].pop("uploads")
            fleet.file["service"]["media"] = dict(original)
            fleet.apply(code=ConflictError.exit_code)
            fleet.file["service"]["media"]["data-from"] = "uploads"
            fleet.apply()
            fleet.await_writes("uploads")
            fleet.file["service"] = {"uploads": original}
            fleet.apply()
            fleet.await_writes("uploads")
        assert fleet.acknowledged["uploads"].keys() <= fleet.list_uploads(0)
        fleet.apply("--dry-run")


def test_a_replaced_database_host_restores_its_backup_or_else_does_not_serve(tmp_path):
    with start_data_fleet(tmp_path, "postgresql") as fleet:
        fleet.add_host(0)
        fleet.add_host(1, "db")
        fleet.apply()
        with fleet.writing("postgresql"):
            fleet.await_backup("postgresql")
        fleet.await_log()
        fleet.lose(1)
        fleet.add_host(2, "db")
        del fleet.variables["STEAD_SECRET_ADMIN"]
        key = fleet.variables.pop("STEAD_BACKUP_KEY")
        fleet.apply(code=UsageError.exit_code)
        fleet.variables["STEAD_BACKUP_KEY"] = key
        notes = json.loads(fleet.apply("--json").out)["notes"]
        assert any(fleet.read_data_status("postgresql")["origin"] in note for note in notes)
        assert fleet.list_rows() == fleet.acknowledged["postgresql"].keys()

        del fleet.file["fleet"]["backup-to"]
        fleet.apply()
        fleet.lose(2)
        fleet.add_host(3, "db")
        fleet.variables["STEAD_SECRET_ADMIN"] = "first"
        fleet.apply(code=UnavailableError.exit_code)
        assert not list((fleet.root(3).service("postgresql") / "data").iterdir())
        fleet.command("svc", "accept-data", "postgresql", on=3)
        fleet.until("it serves", lambda: fleet.query("SELECT to_regclass('numbers')") == [None])
        del fleet.variables["STEAD_SECRET_ADMIN"]  # No reader is in the command's reach.
        fleet.apply()


def test_a_backup_is_restored_onto_a_volume_with_the_service_directories(tmp_path):
    with start_data_fleet(tmp_path, "postgresql") as fleet:
        for number in (1, 2):
            (volume := fleet.root(number).path / "svc").mkdir(parents=True)
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2g", "volume", volume], check=True)
            fleet.stack.callback(subprocess.run, ["umount", "--lazy", volume], check=True)
        fleet.add_host(0)
        fleet.add_host(1, "db")
        fleet.apply()
        with fleet.writing("postgresql"):
            fleet.await_backup("postgresql")
        fleet.await_log()
        fleet.lose(1)
        fleet.add_host(2, "db")
        fleet.apply()
        assert fleet.list_rows() == fleet.acknowledged["postgresql"].keys()


def test_a_dropped_table_returns_on_all_members_after_two_changes_of_leader(tmp_path):
    with start_data_fleet(tmp_path, "postgresql") as fleet:
        fleet.replicate()
        fleet.file["config"]["postgresql.default"]["settings"] = {
            "synchronous_standby_names": "ANY 1 (*)"
        }
        for number in range(3):
            fleet.add_host(number, "db")
        fleet.apply()
        with fleet.writing("postgresql"):
            for _ in range(2):
                successor = (fleet.find_leader() + 1) % 3
                fleet.command("lease", "promote", "postgresql.default", f"h{successor}")
                fleet.until("the leader changes", lambda: fleet.find_leader() == successor)  # noqa: B023
                fleet.await_writes("postgresql")
                fleet.await_log()
        moment = clock.wall()
        fleet.query("DROP TABLE numbers")

        fleet.command("fleet", "restore", f"--at={format_at(moment)}", "--yes", on=successor)

        for number in fleet.hosts:
            assert fleet.has_all_rows(number)
        with fleet.writing("postgresql"):
            fleet.await_log()
        fleet.command("fleet", "backup", "--test", on=fleet.find_leader())
        fleet.command("fleet", "backup", "--list", on=fleet.find_leader())
        fleet.command("fleet", "status", "--check")


def test_a_restore_is_undone_with_every_write_after_a_change_of_leader(tmp_path):
    with start_data_fleet(tmp_path, "postgresql") as fleet:
        fleet.replicate()
        for number in range(3):
            fleet.add_host(number, "db")
        fleet.apply()
        token = fleet.command("sup", "token", "create", "--name=ci", "--role=administer")
        fleet.variables["STEAD_SUP_TOKEN"] = token.out.strip()
        with fleet.writing("postgresql"):
            fleet.await_backup("postgresql")
            fleet.await_log()
            result = fleet.command("fleet", "restore", "--at=latest", "--yes", "--json")
        point, kept_rows = json.loads(result.out), fleet.list_rows()
        writes = fleet.acknowledged["postgresql"]
        dropped_rows = writes.keys() - kept_rows
        assert min(writes[number] for number in dropped_rows) > point["at"]
        successor = (fleet.find_leader() + 1) % 3
        fleet.command("lease", "promote", "postgresql.default", f"h{successor}")
        fleet.until("the leader changes", lambda: fleet.find_leader() == successor)

        fleet.command("fleet", "restore", point["undo_id"], "--yes")

        former_rows = {row for row in writes if row <= max(dropped_rows)}
        for number in fleet.hosts:
            assert fleet.list_rows(on=number) >= former_rows
        with fleet.writing("postgresql"):
            fleet.await_log()


def test_a_fleet_that_has_lost_all_hosts_is_rebuilt_from_its_file_and_its_key(tmp_path):
    with start_data_fleet(tmp_path, "postgresql", "redis", "uploads") as fleet:
        fleet.replicate()
        fleet.add_host(0, "db", "files")
        fleet.add_host(1, "db")
        fleet.add_host(2, "db")
        fleet.apply()
        with fleet.writing("postgresql", "uploads"):
            fleet.await_log()
            saved_uploads = set(fleet.acknowledged["uploads"])
            fleet.command("fleet", "backup", "--service=redis", "--service=uploads")
            fleet.await_writes("postgresql", "uploads")
            leader = fleet.find_leader()
            fleet.lose(leader, *fleet.hosts.keys() - {leader})
        fleet.add_host(5, "db", "files")
        fleet.add_host(6, "db")
        fleet.add_host(7, "db")
        del fleet.variables["STEAD_SECRET_ADMIN"]
        key, fleet.variables["STEAD_BACKUP_KEY"] = fleet.variables["STEAD_BACKUP_KEY"], "6" * 64
        fleet.apply(code=DeniedError.exit_code)
        fleet.variables["STEAD_BACKUP_KEY"] = key

        fleet.apply()

        assert saved_uploads <= fleet.list_uploads(5)
        written = fleet.acknowledged["postgresql"]
        for number in fleet.hosts:
            rows = fleet.list_rows(on=number)
            last_kept = max(rows & written.keys())
            assert all(row in rows for row in written if row < last_kept)
        lost_s = max(written.values()) - written[last_kept]
        print(f"lost {len(written.keys() - rows)} writes of the last {lost_s:.1f} s")
        fleet.command("fleet", "status", "--check")
        fleet.apply("--dry-run")


def test_a_backup_of_the_released_postgresql_plan_is_restored_into_a_new_fleet(tmp_path):
    table = {"repository": str(tmp_path / "repository"), "password": "safe"}
    released = {"postgresql": build_released_plan("postgresql", "251fe427")}
    (tmp_path / "old").mkdir()
    with start_data_fleet(tmp_path / "old", "postgresql", releases=released) as fleet:
        del fleet.file["fleet"]["backup-to"]
        fleet.file["config"]["postgresql.default"]["backup"] = table
        fleet.add_host(0, "db")
        fleet.apply()
        with fleet.writing("postgresql"):
            fleet.await_writes("postgresql")
        fleet.command("svc", "run-once", "postgresql", "--process=backup", "--", "now")
        rows = fleet.list_rows()

    (tmp_path / "new").mkdir()
    with start_data_fleet(tmp_path / "new", "postgresql") as fleet:
        fleet.replicate()
        fleet.file["config"]["postgresql.default"]["backup"] = table | {"restore": "latest"}
        for number in range(3):
            fleet.add_host(number, "db")
        fleet.apply()
        for number in fleet.hosts:
            assert fleet.list_rows(on=number) == rows
        fleet.await_backup("postgresql")


def test_two_services_are_restored_together_or_return_together(tmp_path):
    with start_data_fleet(tmp_path, "postgresql", "uploads") as fleet:
        fleet.replicate()
        for number, roles in enumerate((["db"], ["db"], ["db", "files"])):
            fleet.add_host(number, *roles)
        fleet.apply()
        token = fleet.command("sup", "token", "create", "--name=ci", "--role=administer")
        fleet.variables["STEAD_SUP_TOKEN"] = token.out.strip()
        unreadable = fleet.root(2).service("uploads") / "data/unreadable"

        def write():
            with fleet.writing("postgresql", "uploads"):
                fleet.await_backup("postgresql")
                fleet.await_backup("uploads")
            fleet.command("fleet", "backup", "--service=uploads")
            moment = clock.wall()
            fleet.await_log()
            return f"--at={format_at(moment)}", read_data()

        def read_data():
            return fleet.list_rows(), fleet.list_uploads(2)

        good_moment, good_data = write()
        unreadable.touch()
        bad_moment, _ = write()
        unreadable.unlink()
        _, present_data = write()
        restore = ("fleet", "restore", "--service=postgresql", "--service=uploads", "--yes")

        fleet.command(*restore, bad_moment, code=ServiceError.exit_code)
        assert read_data() == present_data
        assert all(fleet.list_rows(on=number) == present_data[0] for number in range(3))

        fleet.command(*restore, good_moment)
        assert read_data() == good_data
