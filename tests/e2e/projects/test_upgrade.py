"""End-to-end tests of upgrading from earlier Stead releases.

A project that an old release deployed must keep running, and its backups must remain restorable.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them. The
sample application responds with its version and the variable MOOD, such as "one fine".
"""

from __future__ import annotations

import re
import sqlite3
import subprocess
from contextlib import closing
from copy import copy
from pathlib import Path

import pytest

from builder.plan.runtime_series import DEFAULT_SERIES
from stead.hosts.restore_time import format_at
from supervisor.base import clock
from tests.support.lab.databases import (
    MARIADB,
    REDIS,
    await_archive,
    create_stateful_project,
    query,
)
from tests.support.lab.lab import BACKUP_KEY, Lab
from tests.support.lab.laptop import Exit, Laptop
from tests.support.lab.old_release import (
    OldLaptop,
    read_data,
    read_processes,
    run_sql,
    upgrade_to_previous,
)
from tests.support.release_builds import build_released
from tests.support.released.recordings import RECORDINGS
from tests.support.released.releases import PREVIOUS, RECORDINGS_DIR, TOO_OLD
from tests.support.released.stored import extract

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.cold, pytest.mark.timeout(1400)]
DOMAIN = "greeter.test"


def deploy_and_roll_back(laptop: Laptop, host: str) -> None:
    """Deploy an uncommitted change and roll it back.

    The change is made in a clone, so that the original directory needs no new build.
    """
    before, clone = laptop.lab.get(host, DOMAIN), copy(laptop)
    other = laptop.clone(type(laptop).__name__)
    clone.folder, clone.env = (
        other.folder,
        {**laptop.env, "XDG_STATE_HOME": other.env["XDG_STATE_HOME"]},
    )
    program = clone.folder / "server.pl"
    program.write_text(program.read_text().replace('"one"', '"two"'))
    assert ": updating" in clone.stead("up")
    assert laptop.lab.get(host, DOMAIN) == before.replace("one", "two")
    clone.stead("rollback")
    assert laptop.lab.get(host, DOMAIN) == before
    assert clone.json("status")["rollout"].startswith("rolled back by")
    clone.stead("logs", "--lines=1")


def list_backup_ids(laptop: Laptop) -> set[str]:
    return {row["id"] for row in laptop.json("backup", "--list")}


def test_an_upgrade_keeps_the_database_running_and_old_backups_restore(
    ann: Laptop, lab: Lab, release: Path
) -> None:
    old_release = build_released(PREVIOUS)
    (host,) = lab.boot(1)
    lab.point_dns(DOMAIN, host)
    old_laptop = OldLaptop(lab, old_release, ann.home).create("greeter", 'healthy-for = "1s"\n')
    old_laptop.commit("habitat/plan.toml", "overlap = true", 'data = ["app/uploads/"]')
    old_laptop.stead("up", f"--host={host}", f"--domain={DOMAIN}", "--database=postgresql")
    old_laptop.commit()
    old_laptop.stead("set", "API_TOKEN", stdin="hunter2\n")
    old_laptop.stead("run", "sh", "-c", "echo picture > uploads/a.png")
    run_sql(
        old_laptop,
        host,
        "CREATE TABLE orders (id serial, item text); INSERT INTO orders (item) VALUES ('tea')",
    )
    automatic_ids = list_backup_ids(old_laptop)
    old_laptop.stead("backup")
    (old_backup_id,) = list_backup_ids(old_laptop) - automatic_ids

    # The laptop is upgraded first. Its commands change nothing until the project is converted.
    ann.folder = old_laptop.folder
    for command in (["status"], ["set", "MOOD=angry"], ["backup"]):
        assert "stead up" in ann.stead(*command, code=Exit.CONFLICT)
    assert (
        lab.run(host, "cat /hab/projects/.release").stdout == (old_release / "RELEASE").read_text()
    )
    old_laptop.stead("set", "MOOD=cheerful")
    old_laptop.stead("run", "sh", "-c", "echo later > uploads/a.png")
    run_sql(old_laptop, host, "INSERT INTO orders (item) VALUES ('coffee')")

    # The host is upgraded next, without downtime.
    processes = read_processes(lab, host)
    with lab.send_requests(host, DOMAIN) as responses:
        ann.stead("host", "add", host, "--yes")  # This upgrades the host without a build.
        assert read_processes(lab, host)["greeter"][1] == processes["greeter"][1]
        ann.stead("up", "--yes")
    assert lab.run(host, "cat /hab/projects/.release").stdout == (release / "RELEASE").read_text()
    server = read_processes(lab, host)["greeter-postgresql"]
    assert server[:2] == processes["greeter-postgresql"][:2]
    assert set(responses) == {"one cheerful"}
    assert (
        subprocess.run(["git", "diff", "--exit-code"], cwd=ann.folder, check=False).returncode == 0
    )
    ann.stead("status")
    deploy_and_roll_back(ann, host)

    # A colleague has not upgraded yet.
    assert old_laptop.run("set", "MOOD=calm", code=None).returncode
    assert lab.get(host, DOMAIN) == "one cheerful"

    ann.stead("backup")
    assert list_backup_ids(ann) - automatic_ids > {old_backup_id}
    # The old backup restores the secret, the file and the row.
    ann.stead("restore", old_backup_id, "--yes")
    assert read_data(ann, host) == ["hunter2", "picture", "tea"]
    assert lab.get(host, DOMAIN) == "one fine"


def test_old_backups_follow_the_data_to_another_host_and_into_a_fleet(
    ann: Laptop, lab: Lab
) -> None:
    host, new_host = lab.boot(2)
    old_laptop = OldLaptop(lab, build_released(PREVIOUS), ann.home)
    create_stateful_project(old_laptop, "postgresql", has_files=False)
    lab.point_dns(DOMAIN, host, new_host)
    old_laptop.stead("up", f"--host={host}")
    old_laptop.commit()
    query(lab, host, "SET ROLE app; CREATE TABLE notes AS SELECT 'combined' AS text")
    old_laptop.stead("backup")
    combined_id = old_laptop.json("backup", "--list")[-1]["id"]
    query(lab, host, "UPDATE notes SET text = 'project'")

    ann.folder = old_laptop.folder
    ann.stead("up", "--yes")
    ann.stead("up", f"--host={new_host}", "--yes")
    ann.commit()
    lab.power_off(host)
    lab.point_dns(DOMAIN, new_host)
    ann.stead("backup")
    assert combined_id in list_backup_ids(ann)
    assert lab.run(new_host, "ls /var/backups/stead/greeter.log/snapshots").stdout
    await_archive(lab, new_host)
    moment = format_at(clock.wall())
    query(lab, new_host, "UPDATE notes SET text = 'fleet'")
    await_archive(lab, new_host)

    ann.stead("fleet", "init")
    ann.commit()
    ann.env |= BACKUP_KEY
    ann.stead("apply", "--yes")
    in_fleet, service = ("--env=fleet.toml", "--service=greeter-postgresql"), "greeter-postgresql"
    ann.stead("backup", *in_fleet, f"--copy-to={ann.home / 'copy'}")
    assert combined_id in {row["id"] for row in ann.json("backup", *in_fleet, "--list")}
    assert (ann.home / "copy/greeter.project" / service / "snapshots").is_dir()
    ann.stead("restore", *in_fleet, f"--at={moment}", "--yes")
    assert query(lab, new_host, "TABLE notes") == "project"
    ann.stead("restore", *in_fleet, combined_id, "--yes")
    assert query(lab, new_host, "TABLE notes") == "combined"
    query(lab, new_host, "DROP TABLE notes")
    ann.stead("restore", *in_fleet, combined_id, f"--from={ann.home / 'copy'}", "--yes")
    assert query(lab, new_host, "TABLE notes") == "combined"


def test_a_host_that_is_too_old_is_refused_and_keeps_serving(ann: Laptop, lab: Lab) -> None:
    (host,) = lab.boot(1)
    lab.point_dns(DOMAIN, host)
    old_laptop = OldLaptop(lab, build_released(TOO_OLD), ann.home).create("greeter")
    old_laptop.stead("up", f"--host={host}", f"--domain={DOMAIN}")
    ann.folder = old_laptop.folder
    installed = lab.run(host, "cat /hab/projects/.release").stdout
    for command in (("up", "--yes"), ("set", "MOOD=calm")):
        assert "through 0.5.0" in ann.stead(*command, code=Exit.CONFLICT)
    assert lab.run(host, "cat /hab/projects/.release").stdout == installed
    assert lab.get(host, DOMAIN) == "one fine"


@pytest.mark.parametrize("commit", RECORDINGS)
def test_recorded_backup_of_old_release_restores_on_new_host(
    ann: Laptop, lab: Lab, commit: str
) -> None:
    """The project, its key and its backups come from a recording, with another CA."""
    (host,) = lab.boot(1)
    lab.point_dns(DOMAIN, host)
    extract(RECORDINGS_DIR / f"stored-{commit}.tar.xz", ann.home)
    ann.folder, ann.env["XDG_STATE_HOME"] = ann.home / "project", str(ann.home / "laptop")
    if (operator_key := ann.home / "operators/ann").exists():
        ann.env["STEAD_OPERATOR_KEY"] = str(operator_key)
    project_file = ann.folder / "stead.toml"
    text = re.sub(r"https://ca\.test:\d+/dir", lab.authority.directory, project_file.read_text())
    project_file.write_text(re.sub("memory = .*\n", "", text))  # The test hosts have no cgroups.
    (ann.folder / "authority.pem").write_bytes(Path(lab.authority.trust).read_bytes())

    ann.stead("restore", f"--host={host}", f"--from={ann.home / 'backups'}", "--yes")
    assert lab.get(host, DOMAIN) == "two cheerful"
    assert set(RECORDINGS[commit].backup_ids) <= list_backup_ids(ann)
    assert read_data(ann, host) == ["hunter2", "second picture", *RECORDINGS[commit].orders]
    database = ann.home / "notes.db"
    database.write_bytes(
        bytes.fromhex(ann.run("run", "basenc", "--base16", "-w0", "uploads/notes.db").stdout)
    )
    with closing(sqlite3.connect(database)) as notes:
        assert notes.execute("SELECT * FROM notes").fetchall() == [("kept in SQLite",)]


def test_old_backups_of_mariadb_and_redis_restore_on_a_new_host(
    ann: Laptop, lab: Lab, old_release: Path
) -> None:
    host, new_host = lab.boot(2)
    old_laptop, mariadb = (
        OldLaptop(lab, old_release, ann.home),
        MARIADB.format("mariadb") + " -N app",
    )
    create_stateful_project(old_laptop, "mariadb", "redis")
    old_laptop.stead("up", f"--host={host}")
    lab.run_checked(host, mariadb, b"CREATE TABLE notes AS SELECT 'saved' AS note")
    lab.run_checked(host, REDIS, b"SET note cached\n")
    old_laptop.stead("backup", f"--copy-to={ann.home / 'copy'}")
    lab.power_off(host)

    ann.folder = old_laptop.folder
    ann.stead("restore", f"--host={new_host}", f"--from={ann.home / 'copy'}", "--yes")
    assert lab.run(new_host, mariadb, "SELECT note FROM notes").stdout == "saved\n"
    assert lab.run(new_host, REDIS, "GET note\n").stdout == "cached\n"
    # The project keeps the shared user `hab` until isolation is enabled.
    assert ann.run("run", "id", "-un").stdout == "hab\n"

    ann.commit("stead.toml", "healthy-for", "isolate = true\nhealthy-for")
    ann.stead("up", "--yes")
    assert ann.run("run", "id", "-un").stdout == "hab-greeter\n"
    ann.stead("backup")
    assert lab.run(new_host, mariadb, "SELECT note FROM notes").stdout == "saved\n"
    assert lab.run(new_host, REDIS, "GET note\n").stdout == "cached\n"


def test_a_database_from_debian_keeps_its_version_until_the_user_upgrades_it(
    ann: Laptop, lab: Lab
) -> None:
    (host,) = lab.boot(1)
    old_laptop = OldLaptop(lab, build_released("89ebd8b4"), ann.home)
    old_laptop.create("greeter", 'healthy-for = "1s"\n').stead(
        "up", f"--host={host}", "--database=postgresql"
    )
    old_laptop.commit()
    run_sql(old_laptop, host, "CREATE TABLE orders AS SELECT 'tea' AS item")
    statements = "SHOW server_version; SELECT item FROM orders"
    before = run_sql(old_laptop, host, statements)
    upgrade_to_previous(old_laptop, "host", "add", host)
    ann.folder = old_laptop.folder
    for command in ("up --refresh --yes", "down --yes", "up --yes"):
        ann.stead(*command.split())
    assert run_sql(ann, host, statements) == before

    # These are the steps of the guide "Upgrade a database".
    setting = f"postgresql-version = {DEFAULT_SERIES['postgresql']}"
    ann.commit("stead.toml", "healthy-for", f"{setting}\nhealthy-for")
    ann.stead("up", "--yes")
    version, item = run_sql(ann, host, statements)
    assert (version.partition(".")[0], item) == (DEFAULT_SERIES["postgresql"], "tea")
