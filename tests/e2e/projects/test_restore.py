"""`stead restore` verifies before it changes anything, and survives failures and interruptions."""

from __future__ import annotations

import re
import shutil
import time
from difflib import unified_diff
from pathlib import Path

import pytest

from tests.support.lab.databases import (
    DATA,
    MARIADB,
    POSTGRESQL,
    REDIS,
    await_archive,
    await_settled,
    create,
    query,
    read,
    write,
)
from tests.support.lab.deployments import DOMAIN, cut
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
SERVER_CONTENTS = Path(__file__).with_name("server_contents")


def test_dumps_of_all_databases_are_the_same_after_a_restore_on_a_new_host(
    ann: Laptop, hosts: Lab, tmp_path: Path
) -> None:
    old, new = hosts.boot(2)
    create(ann, "postgresql", "mariadb", "redis")
    ann.stead("up", f"--host={old}")
    hosts.feed(old, "stead svc exec --plain greeter-postgresql mkdir var/slow", b"")
    hosts.feed(
        old,
        f"{POSTGRESQL} psql -X -v ON_ERROR_STOP=1 app",
        (SERVER_CONTENTS / "postgresql.sql").read_bytes(),
    )
    hosts.feed(old, MARIADB.format("mariadb"), (SERVER_CONTENTS / "mariadb.sql").read_bytes())
    hosts.feed(
        old,
        REDIS,
        b"CONFIG SET save ''\nSET note cached\nSELECT 3\nRPUSH queue a b c\nHSET user name ann\n",
    )
    hosts.feed(old, "stead config apply greeter-postgresql.default settings.work_mem=9MB", b"")
    hosts.feed(
        old,
        "stead config apply --secret greeter-postgresql.default accounts.audit.password",
        b"of-the-auditor",
    )
    sqlite = (
        "/hab/pkgs/stead/stead/*/*/stead/bin/python3 -c 'import os, sqlite3, sys; "
        "c = sqlite3.connect(sys.argv[1]); {}; os._exit(0)'"
    )
    # It leaves its last changes in the log.
    fill = sqlite.format("c.executescript(sys.stdin.read())")
    hosts.feed(
        old,
        f"{fill} {DATA}/a.db; chown hab-greeter: {DATA}/*",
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
                + f" {DATA}/a.db",
                "PRAGMA user_version",
            ),
        }
        results = {name: hosts.run(host, *command) for name, command in commands.items()}
        assert {
            name: done.stderr
            for name, done in results.items()
            if done.returncode or not done.stdout
        } == {}
        # The application's accounts get new passwords, those of the configuration a new salt, and
        # each dump a random key. PostgreSQL prints this CHECK constraint differently after it has
        # parsed it again.
        varying = re.compile(
            r"(?m)^\\(un)?restrict .*|^(?=.*(?:ROLE (?:app|audit|replication) |`app`@)).*PASSWORD.*"
            r"|CONSTRAINT orders_state_check .*"
        )
        texts = {name: varying.sub("", done.stdout) for name, done in results.items()}
        return {
            name: [line for line in text.splitlines() if "`app`.`dropped`" not in line]
            for name, text in texts.items()
        }

    assert "restore test passed" in ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    original = dump(old)
    assert original["settings"] == ["9MB", "1234ms"]
    hosts.lose(old)
    ann.stead("restore", f"--host={new}", f"--from={tmp_path / 'copy'}")
    restored = dump(new)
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
    done = hosts.run(new, logins)
    assert (done.stdout + done.stderr).split() == ["1000", "2", "3", "cached"]
    assert ann.json("status")["problems"] == []

    # pg_restore cannot build this index, because it runs with an empty search path. So does
    # CREATE INDEX since PostgreSQL 17, so the function loses its schema only afterwards.
    function = (
        "CREATE OR REPLACE FUNCTION public.f(text) RETURNS real IMMUTABLE LANGUAGE sql AS 'SELECT "
        "{}similarity($1, $1)'"
    )
    index = "CREATE INDEX unloadable ON orders (f(note))"
    assert query(hosts, new, f"{function.format('public.')}; {index}; {function.format('')}") == ""
    assert "its restore test failed" in ann.stead("backup", code=11)
    assert "unloadable is missing" in ann.stead("restore", "--yes", code=11)
    ann.stead("restore", "--yes", "--partial")
    assert query(hosts, new, "SELECT count(*), to_regclass('unloadable') FROM orders") == "1000|"


def test_a_restore_that_fails_leaves_the_hosts_and_the_file_as_they_were(
    ann: Laptop, hosts: Lab, tmp_path: Path
) -> None:
    old, new = hosts.boot(2)
    create(ann, "postgresql")
    ann.stead("up", f"--host={old}")
    write(hosts, old, "poisoned")
    hosts.feed(old, f"touch {DATA}/poison", b"")
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    hosts.feed(old, f"rm {DATA}/poison", b"")
    write(hosts, old, "current")
    ann.stead("set", "MOOD", given="glad")
    file, process = (
        (ann.folder / "stead.toml").read_text(),
        "stead svc status greeter --json | grep -o '\"pid\": [0-9]*'",
    )

    def assert_unchanged() -> None:
        until(
            "the site serves its current data",
            lambda: read(hosts, old) == "current glad ['current']",
        )
        assert (ann.folder / "stead.toml").read_text() == file
        assert ann.json("status")["problems"] == []
        assert (
            hosts.run(
                new, "systemctl is-active stead; ls /hab/cache/keys/*.sym.key /hab/scratch/*/*"
            ).stdout
            == "inactive\n"
        )

    pid = hosts.run(old, process).stdout
    assert "does not exist" in ann.stead("restore", "ffffffff", f"--host={new}", "--yes", code=5)
    shutil.copytree(tmp_path / "copy", tmp_path / "damaged")
    for pack in (tmp_path / "damaged").rglob("data/*/*"):
        pack.write_bytes(bytes(pack.stat().st_size))
    ann.stead("restore", f"--host={new}", f"--from={tmp_path / 'damaged'}", "--yes", code=7)
    assert hosts.run(old, process).stdout == pid != ""
    assert_unchanged()
    for options in ([], [f"--host={new}"]):
        said = ann.stead("restore", *options, "--yes", code=11)
        assert "| poisoned" in said or ": poisoned" in said
        assert "the restore was rolled back" in said
        kept = re.search(r"is kept in (\S+)", said)[1]
        assert hosts.run(new if options else old, f"cat {kept}/uploads/note").stdout == "poisoned"
        assert_unchanged()

    hosts.lose(old)
    assert "--from DIR" in ann.stead("restore", f"--host={new}", "--yes", code=5)
    ann.stead("restore", f"--host={new}", f"--from={tmp_path / 'copy'}", "--yes", code=11)
    hosts.switch_on(old)
    until(
        "the old host is healthy",
        lambda: hosts.run(old, "stead svc status greeter --wait 60").returncode == 0,
    )
    assert_unchanged()


@pytest.mark.parametrize("failure", ["alive", "off", "lost"])
def test_the_application_moves_with_its_database_to_its_second_host(
    ann: Laptop, hosts: Lab, tmp_path: Path, failure: str
) -> None:
    first, second = hosts.boot(2)
    create(ann, "postgresql", has_files=False)
    ann.commit("stead.toml", "domains =", "separate-data = true\ndomains =")
    ann.stead("up", *naming([first, second]))
    hosts.feed(second, "touch /hab/svc/greeter/data/thumbnail", b"")
    query(hosts, first, "SET ROLE app; CREATE TABLE notes AS SELECT 'saved' AS text")
    ann.stead("set", "STRIPE_KEY", given="sk-known")
    assert "only the files on web1.test" in ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    if failure != "alive":
        hosts.lose(first)
    said = ann.stead(
        "restore",
        f"--host={second}",
        "--yes",
        *([] if failure == "alive" else [f"--from={tmp_path / 'copy'}"]),
    )
    assert "that are not in any backup: thumbnail" in said
    assert re.search("have had access to these secrets.*STRIPE_KEY", said)
    assert ("stead ring expel" in said) is (failure != "alive")
    assert "web1" not in hosts.run(second, "stead config secret-readers greeter.default").stdout
    assert read(hosts, second) == "fine ['saved']"
    password = ann.run("run", "printenv", "POSTGRESQL").stdout.strip()
    login = f"PGPASSWORD={password} stead pkg exec greeter/postgresql psql -XAt -h 127.0.0.1 -U app"
    assert hosts.run(second, login, "SELECT text FROM notes").stdout == "saved\n"
    if failure == "off":
        hosts.switch_on(first)
        ann.stead("up", "--yes")
        assert hosts.run(first, "systemctl is-enabled stead").stdout == "disabled\n"
        assert read(hosts, second) == "fine ['saved']"
    if failure == "lost":
        assert f"stead host remove --forget {first}" in ann.stead("status", code=12)
        ann.stead("host", "remove", "--forget", first)
    assert ann.json("status")["problems"] == []


@pytest.mark.parametrize("old_host", ["alive", "same", "off", "lost"])
def test_the_site_survives_an_interruption_after_each_step(
    ann: Laptop, hosts: Lab, tmp_path: Path, old_host: str
) -> None:
    """Each run is killed a moment after the first message that no earlier run has printed."""
    old, new = hosts.boot(1) * 2 if old_host == "same" else hosts.boot(2)
    is_down = old_host in ("off", "lost")
    create(ann, "postgresql")
    if old_host == "lost":  # The new host is in the ring of the old one.
        ann.commit("stead.toml", "domains =", "separate-data = true\ndomains =")
    ann.stead("up", *naming([old, new] if old_host == "lost" else [old]))
    write(hosts, old, "saved")
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    write(hosts, old, "current")
    ann.stead("set", "MOOD", given="glad")
    await_archive(hosts, old)
    if is_down:
        hosts.lose(old)
    options = [f"--from={tmp_path / 'copy'}"] if is_down else []
    if old_host == "alive":  # Another clone has no memory of the old host.
        ann.commit()
        ann = ann.clone("bob")
    # A move to another host also gets the later commits, unless it names a local copy.
    restored = "fine ['current']" if old_host == "alive" else "fine ['saved']"
    seen, outcomes = set[str](), list[str]()
    while True:
        process, lines = ann.start("restore", f"--host={new}", "--yes", *options), []
        assert process.stdout is not None
        for line in process.stdout:
            lines.append(line)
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
        cut(process)
        await_settled(hosts, [new] if is_down else [old, new])
        if (
            '"restored_backup": ""'
            not in (record := hosts.run(new, "cat /hab/projects/greeter/record.json").stdout)
            and record
        ):
            outcomes.append("committed")
            until(
                "the restored data is served",
                lambda: read(hosts, new).endswith((restored, "fine ['later']")),
            )
            write(hosts, new, "later")
        elif "committed" in outcomes:  # It has finished before it was killed.
            break
        else:
            outcomes.append("rolled back")
            if not is_down:
                until(
                    "the current data is served",
                    lambda: read(hosts, old) == "current glad ['current']",
                )
    assert outcomes.count("rolled back") >= 5
    assert "committed" in outcomes
    assert read(hosts, new) == "later fine ['later']", (
        "repeating the command keeps what was written after the commit"
    )
    if old_host == "lost":
        ann.stead("host", "remove", "--forget", old)
    assert ann.json("status")["problems"] == []
    if old_host == "off":
        hosts.switch_on(old)
        until(
            "the old host has kept its data", lambda: read(hosts, old) == "current glad ['current']"
        )
        assert "web1.test is back online with outdated data" in ann.stead("up", "--yes")
        assert "greeter" not in hosts.run(old, "stead svc status").stdout


@pytest.mark.parametrize("event", ["reboots", "is lost"])
def test_the_old_host_resumes_if_the_new_one_fails_during_the_cutover(
    ann: Laptop, hosts: Lab, event: str
) -> None:
    old, new = hosts.boot(2)
    create(ann, "postgresql")
    ann.stead("up", f"--host={old}")
    write(hosts, old, "saved")
    ann.stead("backup")
    write(hosts, old, "current")
    await_archive(hosts, old)
    with ann.start("restore", f"--host={new}", "--yes") as process:
        assert process.stdout is not None
        assert any("restoring the settings" in line for line in process.stdout)
        time.sleep(1)
        hosts.lose(new)
        assert "roll back the restore automatically" in process.stdout.read()
    if event == "reboots":
        hosts.switch_on(new)
    until(
        "the old host serves again",
        lambda: read(hosts, old) == "current fine ['current']",
        within_s=400,
    )
    if event == "is lost":
        ann.stead("set", "MOOD=later")
        hosts.switch_on(new)
    await_settled(hosts, [old, new])
    assert ({"key": "MOOD", "value": "later"} in ann.json("set")) is (event == "is lost"), (
        "the returning host reverts nothing"
    )
    assert ("revert the settings MOOD" in ann.stead("restore", f"--host={new}", "--yes")) is (
        event == "is lost"
    )
    assert read(hosts, new) == "saved fine ['current']"


def test_an_unfinished_restore_does_not_stand_in_for_one_from_another_copy(
    ann: Laptop, hosts: Lab, tmp_path: Path
) -> None:
    (host,) = hosts.boot(1)
    create(ann)
    ann.stead("up", f"--host={host}")
    for name in ("outdated", "right"):
        hosts.feed(host, f"cat > {DATA}/note", name.encode())
        ann.stead("backup", f"--copy-to={tmp_path / name}")
    # fails after the commit
    ann.commit("stead.toml", "domains =", 'backup-to = "/proc/backups"\ndomains =')
    backup_ids = [row["id"] for row in ann.json("backup", "--list")]
    for name, backup_id in zip(("outdated", "right"), backup_ids, strict=True):
        options = [f"--from={tmp_path / name}", "--yes"]
        if name == "right":  # Its backup belongs to the generation that the first restore ended.
            assert backup_id in ann.stead("restore", *options, code=6)
            options.append(backup_id)
        with ann.start("restore", *options) as process:
            assert "the data is restored" in process.communicate()[0]
        assert process.returncode != 0
        assert hosts.get(host, DOMAIN, secure=False) == f"{name} fine"
