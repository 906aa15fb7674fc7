"""End-to-end tests of `stead restore`, including failures and interruptions.

A restore verifies the backup first. It then switches to the restored data (the cutover), and either
commits or rolls back. A string such as "current glad ['current']" holds the data file, the variable
MOOD and the last database row.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

from __future__ import annotations

import re
import shutil
import time
from difflib import unified_diff
from pathlib import Path

import pytest

from stead.cli.project.engine import uses_fleet_engine
from tests.support.lab.databases import (
    AFTER_COMMIT,
    BEFORE_COMMIT,
    MARIADB,
    POSTGRESQL,
    REDIS,
    UPLOADS_DIR,
    await_archive,
    await_idle,
    await_test_data,
    create_stateful_project,
    interrupt_restore,
    query,
    read_test_data,
    write_test_data,
)
from tests.support.lab.deployments import kill_command, read_until
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
SERVER_CONTENTS = Path(__file__).with_name("server_contents")


def check_shell_and_dump_commands(ann: Laptop) -> None:
    """Check `stead database` with MariaDB and Redis. test_database.py covers PostgreSQL."""
    scripts = {"mariadb": "CREATE TABLE from_shell SELECT 'marker'", "redis": "SET a marker"}
    for kind, script in scripts.items():
        ann.stead("database", "shell", f"--server={kind}", stdin=script)
        ann.stead("database", "dump", f"--server={kind}", str(ann.home / kind))
        assert b"marker" in (ann.home / kind).read_bytes()


def test_dumps_of_all_databases_are_the_same_after_a_restore_on_a_new_host(
    ann: Laptop, lab: Lab, tmp_path: Path
) -> None:
    old_host, new_host = lab.boot(2)
    create_stateful_project(ann, "postgresql", "mariadb", "redis")
    ann.stead("up", f"--host={old_host}")
    check_shell_and_dump_commands(ann)
    lab.run_checked(old_host, "stead svc exec --plain greeter-postgresql mkdir var/slow")
    lab.run_checked(
        old_host,
        f"{POSTGRESQL} psql -X -v ON_ERROR_STOP=1 app",
        (SERVER_CONTENTS / "postgresql.sql").read_bytes(),
    )
    lab.run_checked(
        old_host, MARIADB.format("mariadb"), (SERVER_CONTENTS / "mariadb.sql").read_bytes()
    )
    lab.run_checked(
        old_host,
        REDIS,
        b"CONFIG SET save ''\nSET note cached\nSELECT 3\nRPUSH queue a b c\nHSET user name ann\n",
    )
    lab.run_checked(old_host, "stead config apply greeter-postgresql.default settings.work_mem=9MB")
    lab.run_checked(
        old_host,
        "stead config apply --secret greeter-postgresql.default accounts.audit.password",
        b"of-the-auditor",
    )
    sqlite = (
        "/hab/pkgs/stead/stead/*/*/stead/bin/python3 -c 'import os, sqlite3, sys; "
        "c = sqlite3.connect(sys.argv[1]); {}; os._exit(0)'"
    )
    # The script exits without a checkpoint, so its last changes stay in SQLite's WAL.
    fill = sqlite.format("c.executescript(sys.stdin.read())")
    lab.run_checked(
        old_host,
        f"{fill} {UPLOADS_DIR}/a.db; chown hab-greeter: {UPLOADS_DIR}/*",
        (SERVER_CONTENTS / "sqlite.sql").read_bytes(),
    )

    def dump(host: str) -> dict[str, list[str]]:
        commands = {
            "postgresql": (f"{POSTGRESQL} pg_dumpall --no-tablespaces", ""),
            "settings": (
                f"{POSTGRESQL} psql -XAt",
                "SHOW work_mem; SHOW log_min_duration_statement;",
            ),
            "mariadb": (
                MARIADB.format("mariadb-dump")
                + " --skip-comments -RE --databases app 'app-queue' --system=users",
                "",
            ),
            "redis": (REDIS, "GET note\nSELECT 3\nLRANGE queue 0 -1\nHGETALL user\n"),
            "sqlite": (
                sqlite.format(
                    "print(*c.iterdump(), c.execute(sys.stdin.read()).fetchall(), flush=True)"
                )
                + f" {UPLOADS_DIR}/a.db",
                "PRAGMA user_version",
            ),
        }
        results = {name: lab.run(host, *command) for name, command in commands.items()}
        assert {
            name: result.stderr
            for name, result in results.items()
            if result.returncode or not result.stdout
        } == {}
        # Ignore what legitimately differs: the application's passwords, the salts of configured
        # accounts, the random key of each dump, and a CHECK constraint that PostgreSQL reformats.
        varying = re.compile(
            r"(?m)^\\(un)?restrict .*|^(?=.*(?:ROLE (?:app|audit|replication) |`app`@)).*PASSWORD.*"
            r"|CONSTRAINT orders_state_check .*"
        )
        texts = {name: varying.sub("", result.stdout) for name, result in results.items()}
        return {
            name: [line for line in text.splitlines() if "`app`.`dropped`" not in line]
            for name, text in texts.items()
        }

    assert "restore test passed" in ann.stead("backup", "--test", f"--copy-to={tmp_path / 'copy'}")
    original = dump(old_host)
    assert original["settings"] == ["9MB", "1234ms"]
    lab.power_off(old_host)
    ann.stead("restore", f"--host={new_host}", f"--from={tmp_path / 'copy'}")
    restored = dump(new_host)
    assert restored == original, "\n".join(
        line
        for name in original
        for line in unified_diff(original[name], restored[name], lineterm="")
    )
    postgresql, mariadb, redis = ann.run(
        "run", "printenv", "POSTGRESQL", "MARIADB", "REDIS"
    ).stdout.split()
    logins = f"""PGPASSWORD={postgresql} stead pkg exec greeter/postgresql psql -XAt -h 127.0.0.1 -U app -c 'SELECT count(*) FROM orders'
        PGPASSWORD=of-the-auditor stead pkg exec greeter/postgresql psql -XAt -h 127.0.0.1 -U audit -c 'SELECT 2'
        MYSQL_PWD={mariadb} stead pkg exec greeter/mariadb mariadb --no-defaults -N -h 127.0.0.1 -u app app -e 'SELECT count(*) FROM notes'
        REDISCLI_AUTH={redis} stead pkg exec greeter/redis redis-cli GET note"""  # noqa: E501
    result = lab.run(new_host, logins)
    # All four logins work. The sample data has 1,000 orders and 3 notes.
    assert (result.stdout + result.stderr).split() == ["1000", "2", "3", "cached"]
    assert ann.json("status")["problems"] == []


def test_failed_restore_leaves_hosts_and_project_file_unchanged(
    ann: Laptop, lab: Lab, tmp_path: Path
) -> None:
    old_host, new_host = lab.boot(2)
    create_stateful_project(ann, "postgresql")
    ann.stead("up", f"--host={old_host}")
    write_test_data(lab, old_host, "poisoned")
    lab.run_checked(old_host, f"touch {UPLOADS_DIR}/poison")
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    lab.run_checked(old_host, f"rm {UPLOADS_DIR}/poison")
    write_test_data(lab, old_host, "current")
    ann.stead("set", "MOOD", stdin="glad")
    project_file, print_pid = (
        (ann.folder / "stead.toml").read_text(),
        "stead svc status greeter --json | grep -o '\"pid\": [0-9]*'",
    )

    def assert_unchanged() -> None:
        await_test_data(lab, old_host, "current glad ['current']")
        assert (ann.folder / "stead.toml").read_text() == project_file
        assert ann.json("status")["problems"] == []
        assert (
            lab.run(
                new_host, "systemctl is-active stead; ls /hab/cache/keys/*.sym.key /hab/scratch/*/*"
            ).stdout
            == "inactive\n"
        )

    # An unknown or damaged backup is rejected without restarting the application.
    pid = lab.run(old_host, print_pid).stdout
    assert "does not exist" in ann.stead(
        "restore", "ffffffff", f"--host={new_host}", "--yes", code=Exit.NOT_FOUND
    )
    shutil.copytree(tmp_path / "copy", tmp_path / "damaged")
    for pack in (tmp_path / "damaged").rglob("data/*/*"):
        pack.write_bytes(bytes(pack.stat().st_size))
    ann.stead(
        "restore",
        f"--host={new_host}",
        f"--from={tmp_path / 'damaged'}",
        "--yes",
        code=Exit.UNAVAILABLE,
    )
    assert lab.run(old_host, print_pid).stdout == pid != ""
    assert_unchanged()

    # The application cannot start with this backup, so the restore is rolled back.
    for options in ([], [f"--host={new_host}"]):
        output = ann.stead("restore", *options, "--yes", code=Exit.SERVICE_FAILED)
        assert "| poisoned" in output or ": poisoned" in output
        assert "the restore was rolled back" in output
        kept_dir = re.search(r"is kept in (\S+)", output)[1]
        assert (
            lab.run(new_host if options else old_host, f"cat {kept_dir}/uploads/note").stdout
            == "poisoned"
        )
        assert_unchanged()

    # A restore that fails while the old host is off must not affect that host either.
    lab.power_off(old_host)
    assert "--from DIR" in ann.stead("restore", f"--host={new_host}", "--yes", code=Exit.NOT_FOUND)
    ann.stead(
        "restore",
        f"--host={new_host}",
        f"--from={tmp_path / 'copy'}",
        "--yes",
        code=Exit.SERVICE_FAILED,
    )
    lab.power_on(old_host)
    until(
        "the old host is healthy",
        lambda: lab.run(old_host, "stead svc status greeter --wait 60").returncode == 0,
        interval_s=2,
    )
    assert_unchanged()


@pytest.mark.parametrize("is_first_down", [False, True], ids=["planned", "outage"])
def test_the_application_moves_with_its_database_to_its_second_host(
    ann: Laptop, lab: Lab, tmp_path: Path, *, is_first_down: bool
) -> None:
    first, second = lab.boot(2)
    create_stateful_project(ann, "postgresql", has_files=False)
    ann.commit("stead.toml", "domains =", "disposable-data = true\ndomains =")
    ann.stead("up", *format_host_options([first, second]))
    lab.run_checked(second, "touch /hab/svc/greeter/data/thumbnail")
    query(lab, first, "SET ROLE app; CREATE TABLE notes AS SELECT 'saved' AS text")
    ann.stead("set", "STRIPE_KEY", stdin="sk-known")
    output = ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    # The fleet's engine neither saves nor replaces disposable files.
    assert uses_fleet_engine() or "only the files on web1.test" in output
    if is_first_down:
        lab.power_off(first)
    options = [f"--from={tmp_path / 'copy'}"] if is_first_down else []
    output = ann.stead("restore", f"--host={second}", "--yes", *options)
    assert uses_fleet_engine() or "that are not in any backup: thumbnail" in output
    # Only an unreachable host keeps its secrets, and may have to be stopped later.
    assert bool(re.search("keeps these secrets.*STRIPE_KEY", output)) is is_first_down
    assert ("stead host remove --forget" in output) is is_first_down
    assert "web1" not in lab.run(second, "stead config secret-readers greeter.default").stdout
    assert read_test_data(lab, second) == "fine ['saved']"
    password = ann.run("run", "printenv", "POSTGRESQL").stdout.strip()
    login = f"PGPASSWORD={password} stead pkg exec greeter/postgresql psql -XAt -h 127.0.0.1 -U app"
    assert lab.run(second, login, "SELECT text FROM notes").stdout == "saved\n"
    if is_first_down:
        lab.power_on(first)
        lab.run(first, "stead sup status --wait 90")
        assert first in ann.stead("status", code=Exit.PROBLEM_FOUND)
        ann.stead("up", "--yes")
        assert lab.run(first, "grep -l server.p[l] /proc/*/cmdline").stdout == ""
        assert read_test_data(lab, second) == "fine ['saved']"
    assert ann.json("status")["problems"] == []


def back_up_and_change_data(ann: Laptop, lab: Lab, host: str, *options: str) -> None:
    """Back up the note "saved", and then change the note to "current" and MOOD to "glad"."""
    write_test_data(lab, host, "saved")
    ann.stead("backup", *options)
    write_test_data(lab, host, "current")
    ann.stead("set", "MOOD", stdin="glad")
    await_archive(lab, host)


def interrupt_after_commit_and_resume(ann: Laptop, lab: Lab, host: str, *options: str) -> None:
    """Check that repeating a killed restore keeps what was written after its commit."""
    interrupt_restore(ann, host, AFTER_COMMIT, *options)
    await_test_data(lab, host, "saved fine ['saved']")
    write_test_data(lab, host, "later")
    assert ann.json("restore", "--yes", *options)["resumed"] is True
    assert read_test_data(lab, host) == "later fine ['later']"


def test_restore_on_the_same_host_survives_interruptions(ann: Laptop, lab: Lab) -> None:
    (host,) = lab.boot(1)
    create_stateful_project(ann, "postgresql")
    ann.stead("up", f"--host={host}")
    back_up_and_change_data(ann, lab, host)

    interrupt_restore(ann, host, BEFORE_COMMIT)
    await_test_data(lab, host, "current glad ['current']")
    interrupt_after_commit_and_resume(ann, lab, host)
    assert ann.json("status")["problems"] == []


def test_restore_on_the_surviving_host_survives_interruptions(
    ann: Laptop, lab: Lab, tmp_path: Path
) -> None:
    lost_host, survivor = lab.boot(2)
    create_stateful_project(ann, "postgresql")
    ann.commit("stead.toml", "domains =", "disposable-data = true\ndomains =")
    ann.stead("up", *format_host_options([lost_host, survivor]))
    back_up_and_change_data(ann, lab, lost_host, f"--copy-to={tmp_path / 'copy'}")
    lab.power_off(lost_host)

    options = (f"--host={survivor}", f"--from={tmp_path / 'copy'}")
    interrupt_restore(ann, survivor, BEFORE_COMMIT, *options)
    interrupt_after_commit_and_resume(ann, lab, survivor, *options)
    ann.stead("host", "remove", "--forget", lost_host)
    assert ann.json("status")["problems"] == []


def test_move_to_a_new_host_survives_an_interruption_after_each_step(ann: Laptop, lab: Lab) -> None:
    """Each run is killed shortly after it prints a progress message that no earlier run printed."""
    old_host, new_host = lab.boot(2)
    create_stateful_project(ann, "postgresql")
    ann.stead("up", f"--host={old_host}")
    back_up_and_change_data(ann, lab, old_host)
    ann.commit()
    bob = ann.clone("bob")  # A fresh clone has no local state about the old host.
    # The file comes from the backup, while the database also gets the later commits.
    expected = "saved fine ['current']"
    seen, outcomes = set[str](), list[str]()
    while True:
        process, lines = bob.start("restore", f"--host={new_host}", "--yes"), []
        assert process.stdout is not None
        for line in process.stdout:
            lines.append(line)
            # Ignore IDs and numbers, which differ between runs.
            step = re.sub(r"[\W\d]|\b\w*\d\w*\b", "", line)
            if step not in seen and not line.startswith(
                (" ", "http", "error", "plan", "building", "results", "warning")
            ):
                seen.add(step)
                time.sleep(0.2 * (len(seen) % 3))
                break
        else:
            process.communicate()
            assert process.returncode == 0, "".join(lines)
            break
        print(f"killed after: {lines[-1]}", end="", flush=True)
        kill_command(process)
        await_idle(lab, [old_host, new_host])
        if (
            # The host's record names a backup from the commit until the restore finishes.
            '"restored_backup": ""'
            not in (record := lab.run(new_host, "cat /hab/projects/greeter/record.json").stdout)
            and record
        ):
            outcomes.append("committed")
            await_test_data(lab, new_host, expected)
            write_test_data(lab, new_host, "later")
            expected = "later fine ['later']"
        elif "committed" in outcomes:  # The restore finished before it was killed.
            break
        else:
            outcomes.append("rolled back")
            await_test_data(lab, old_host, "current glad ['current']")
    # The kills must have hit several steps before the commit, and at least one after it.
    assert outcomes.count("rolled back") >= 5
    assert "committed" in outcomes
    assert read_test_data(lab, new_host) == "later fine ['later']", (
        "repeating the command keeps what was written after the commit"
    )
    assert bob.json("status")["problems"] == []


def power_off_during_cutover(ann: Laptop, lab: Lab, host: str) -> None:
    with ann.start("restore", f"--host={host}", "--yes") as process:
        assert process.stdout is not None
        read_until(process, BEFORE_COMMIT)
        time.sleep(1)  # Let the host write some settings, which the rollback must revert.
        lab.power_off(host)
        assert "roll back the restore automatically" in process.stdout.read()


def test_the_old_host_resumes_if_the_new_one_fails_during_the_cutover(
    ann: Laptop, lab: Lab
) -> None:
    old_host, new_host = lab.boot(2)
    create_stateful_project(ann, "postgresql")
    ann.stead("up", f"--host={old_host}")
    write_test_data(lab, old_host, "saved")
    ann.stead("backup")
    write_test_data(lab, old_host, "current")
    await_archive(lab, old_host)

    # The new host reboots at once.
    power_off_during_cutover(ann, lab, new_host)
    lab.power_on(new_host)
    await_test_data(lab, old_host, "current fine ['current']", within_s=400)
    await_idle(lab, [old_host, new_host])

    # The new host stays off, so the old host rolls back alone.
    power_off_during_cutover(ann, lab, new_host)
    await_test_data(lab, old_host, "current fine ['current']", within_s=400)
    ann.stead("set", "MOOD=later")
    lab.power_on(new_host)
    await_idle(lab, [old_host, new_host])
    assert {"key": "MOOD", "value": "later"} in ann.json("set"), "the returning host reverted MOOD"

    assert "revert the settings MOOD" in ann.stead("restore", f"--host={new_host}", "--yes")
    # The file comes from the backup, while the database also gets the later commits.
    assert read_test_data(lab, new_host) == "saved fine ['current']"


def test_emptied_data_is_not_served_until_it_is_restored_or_accepted(ann: Laptop, lab: Lab) -> None:
    (host,) = lab.boot(1)
    create_stateful_project(ann, "postgresql")
    ann.stead("up", f"--host={host}")
    write_test_data(lab, host, "saved")
    ann.stead("backup")
    saved = read_test_data(lab, host)

    def delete_data(service: str, first_command: str = "true") -> None:
        test = f"test -e /hab/projects/greeter/had-files-{service}"
        if not uses_fleet_engine():  # That engine has noticed them since the backup.
            until("the files are noticed", lambda: not lab.run(host, test).returncode, interval_s=1)
        lab.run_checked(host, f"{first_command}; find /hab/svc/{service}/data -mindepth 1 -delete")

    delete_data("greeter-postgresql", "stead svc stop greeter-postgresql")
    assert lab.run(host, "stead svc start greeter-postgresql --wait=10").returncode
    assert lab.run(host, "ls -A /hab/svc/greeter-postgresql/data").stdout == ""
    ann.stead("up", code=Exit.CONFLICT)
    ann.stead("restore", "--yes")
    assert read_test_data(lab, host) == saved

    delete_data("greeter")
    ann.stead("status", code=Exit.PROBLEM_FOUND)
    ann.stead("set", "MOOD=calm", code=Exit.CONFLICT)
    ann.stead("--on", host.rpartition("@")[2], "svc", "accept-data", "greeter")
    ann.stead("set", "MOOD=calm")
