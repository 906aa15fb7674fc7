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
from subprocess import Popen

import pytest

from tests.support.lab.databases import (
    AFTER_COMMIT,
    BEFORE_COMMIT,
    MARIADB,
    POSTGRESQL,
    REDIS,
    UPLOADS_DIR,
    await_archive,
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
# The lines of a plan begin like this, as do the other lines that report no progress.
NO_STEPS = (" ", "+", "-", "~", "error", "plan:", "building", "results", "warning")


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
    print_passwords = ("run", "printenv", "POSTGRESQL", "MARIADB", "REDIS")
    original, old_passwords = dump(old_host), ann.run(*print_passwords).stdout.split()
    assert original["settings"] == ["9MB", "1234ms"]
    lab.power_off(old_host)
    ann.stead("restore", f"--host={new_host}", f"--from={tmp_path / 'copy'}")
    restored = dump(new_host)
    assert restored == original, "\n".join(
        line
        for name in original
        for line in unified_diff(original[name], restored[name], lineterm="")
    )
    postgresql, mariadb, redis = ann.run(*print_passwords).stdout.split()
    assert {postgresql, mariadb, redis}.isdisjoint(old_passwords), "the lost host knows these"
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
    for attempts, options in enumerate(([], [f"--host={new_host}"]), 1):
        output = ann.stead("restore", *options, "--yes", code=Exit.SERVICE_FAILED)
        assert "| poisoned" in output or ": poisoned" in output
        kept_notes = lab.run(old_host, "cat /hab/service-data/greeter/undone-*/uploads/note")
        assert kept_notes.stdout == "poisoned" * attempts
        assert_unchanged()
        assert "restore" in ann.json("status")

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
    assert lab.run(new_host, f"cat {UPLOADS_DIR}/note").stdout == "poisoned"
    lab.power_on(old_host)
    until(
        "the old host is healthy",
        lambda: lab.run(old_host, "stead svc status greeter --wait 60").returncode == 0,
        interval_s=2,
    )
    assert_unchanged()

    # The data that the failed restore has left on the new host does not replace the current data.
    ann.stead("up", f"--host={new_host}", "--leave-data", "--yes")
    assert read_test_data(lab, new_host) == "current glad ['current']"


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
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    if is_first_down:
        lab.power_off(first)
    options = [f"--from={tmp_path / 'copy'}"] if is_first_down else []
    output = ann.stead("restore", f"--host={second}", "--yes", *options)
    # Disposable files are neither saved nor replaced.
    lab.run_checked(second, "test -e /hab/svc/greeter/data/thumbnail")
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
        assert lab.run(first, "systemctl is-enabled stead").stdout == "disabled\n"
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


def interrupt_after_commit_and_resume(
    ann: Laptop, lab: Lab, host: str, *options: str, page: str = "saved fine"
) -> None:
    """Check that repeating a killed restore keeps what was written after its commit."""
    interrupt_restore(ann, host, AFTER_COMMIT, *options)
    await_test_data(lab, host, f"{page} ['saved']")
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
    # The lost host's file was disposable, so the page has only the restored variable.
    interrupt_after_commit_and_resume(ann, lab, survivor, *options, page="fine")
    ann.stead("host", "remove", "--forget", lost_host)
    assert ann.json("status")["problems"] == []


def kill_after_new_step(process: Popen[str], seen: set[str]) -> bool:
    """Kill a restore after a message that is not in `seen`, or return False if it has finished."""
    assert process.stdout is not None
    lines = []
    for line in process.stdout:
        lines.append(line)
        # Ignore IDs and numbers, which differ between runs.
        step = re.sub(r"[\W\d]|\b\w*\d\w*\b", "", line)
        # A repetition after the last messages would be a new restore.
        is_last = line.startswith(("updated the hosts", "done in", "http")) or "is kept in" in line
        if step not in seen and not is_last and not line.startswith(NO_STEPS):
            seen.add(step)
            time.sleep(0.2 * (len(seen) % 3))
            kill_command(process)
            print(f"killed after: {line}", end="", flush=True)
            return True
    process.communicate()
    assert process.returncode == 0, "".join(lines)
    return False


def await_one_of(lab: Lab, hosts: list[str], expected: list[str]) -> str:
    """Wait until any of the hosts serves one of the expected texts, and return that text."""

    def find_text() -> str:
        texts = (read_test_data(lab, host) for host in hosts)
        return next((text for text in texts if text in expected), "")

    return until(f"a host serves one of {expected}", find_text, within_s=200, interval_s=1)


def test_move_to_a_new_host_survives_an_interruption_after_each_step(ann: Laptop, lab: Lab) -> None:
    """Each run is killed shortly after it prints a progress message that no earlier run printed."""
    old_host, new_host = lab.boot(2)
    create_stateful_project(ann, "postgresql")
    ann.stead("up", f"--host={old_host}")
    back_up_and_change_data(ann, lab, old_host)
    ann.commit()
    bob = ann.clone("bob")  # A fresh clone has no local state about the old host.
    # The file comes from the backup, while the database also gets the later commits.
    unchanged, restored = "current glad ['current']", "saved fine ['current']"
    later, expected = "later fine ['later']", [unchanged, restored]
    seen, outcomes = set[str](), list[str]()
    while kill_after_new_step(bob.start("restore", f"--host={new_host}", "--yes"), seen):
        outcomes.append(await_one_of(lab, [old_host, new_host], expected))
        if outcomes[-1] == restored:
            write_test_data(lab, old_host, "later")  # The move has yet to begin.
            expected = [later]
    # The kills must have hit steps before the commit, and several after it.
    assert unchanged in outcomes
    assert outcomes.count(later) >= 5
    assert read_test_data(lab, new_host) == later, (
        "repeating the command keeps what was written after the commit"
    )
    assert lab.run(old_host, "systemctl is-active stead").stdout == "inactive\n"
    assert bob.json("status")["problems"] == []


def power_off_during_move(ann: Laptop, lab: Lab, host: str) -> None:
    """Restore onto a new host, and switch that off as soon as the ring has given it the data."""
    with ann.start("restore", f"--host={host}", "--yes") as process:
        assert process.stdout is not None
        read_until(process, "+ add host")
        read_until(process, "published revision")
        time.sleep(1)  # Let the old host learn of the revision.
        lab.power_off(host)
        print(process.stdout.read(), flush=True)
    assert process.returncode != 0


def test_the_old_host_resumes_if_the_new_one_fails_during_the_cutover(
    ann: Laptop, lab: Lab
) -> None:
    """The data is restored on the old host, which serves it until the new one has taken over."""
    old_host, new_host = lab.boot(2)
    create_stateful_project(ann, "postgresql")
    ann.stead("up", f"--host={old_host}")
    write_test_data(lab, old_host, "saved")
    ann.stead("backup")
    write_test_data(lab, old_host, "current")
    project_file = (ann.folder / "stead.toml").read_text()

    # The new host stays off, so the project continues on the old one.
    power_off_during_move(ann, lab, new_host)
    # The file comes from the backup, while the database also gets the later commits.
    await_test_data(lab, old_host, "saved fine ['current']", within_s=400)
    assert (ann.folder / "stead.toml").read_text() == project_file
    ann.stead("up", "--yes")
    ann.stead("set", "MOOD=later")
    lab.power_on(new_host)
    lab.run(new_host, "stead sup status --wait 90")
    assert {"key": "MOOD", "value": "later"} in ann.json("set"), "the returning host reverted MOOD"
    write_test_data(lab, old_host, "kept")
    ann.stead("backup")

    # The new host reboots at once, and the move continues.
    power_off_during_move(ann, lab, new_host)
    lab.power_on(new_host)
    await_test_data(lab, new_host, "kept later ['kept']", within_s=400)
    assert ann.json("restore", f"--host={new_host}", "--yes")["resumed"] is True
    assert read_test_data(lab, new_host) == "kept later ['kept']"
    assert ann.json("status")["problems"] == []


def test_emptied_data_is_not_served_until_it_is_restored_or_accepted(ann: Laptop, lab: Lab) -> None:
    (host,) = lab.boot(1)
    create_stateful_project(ann, "postgresql")
    ann.stead("up", f"--host={host}")
    write_test_data(lab, host, "saved")
    ann.stead("backup")
    saved, backup_id = read_test_data(lab, host), ann.json("backup", "--list")[-1]["id"]

    def delete_data(service: str, first_command: str = "true") -> None:
        lab.run_checked(host, f"{first_command}; find /hab/svc/{service}/data -mindepth 1 -delete")

    # A database server never deletes all of its files, so it gets its latest data back.
    delete_data("greeter-postgresql", "stead svc stop greeter-postgresql")
    lab.run(host, "stead svc start greeter-postgresql")
    await_test_data(lab, host, saved, within_s=200)
    ann.stead("up")

    delete_data("greeter")
    until(
        "the status reports the loss",
        lambda: "accept-data" in ann.stead("status", code=None),
        interval_s=5,
    )
    ann.stead("up", code=Exit.CONFLICT)
    ann.stead("set", "MOOD=calm", code=Exit.CONFLICT)
    ann.stead("--on", host.rpartition("@")[2], "svc", "accept-data", "greeter")
    ann.stead("set", "MOOD=calm")
    ann.stead("restore", backup_id, "--yes")
    assert read_test_data(lab, host) == saved
