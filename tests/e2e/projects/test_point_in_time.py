"""End-to-end tests of point-in-time restores from PostgreSQL's archived write-ahead log.

The tests insert numbered rows, so that they can tell exactly which writes a restore has kept.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime

import pytest

from stead.hosts.restore_time import format_at
from supervisor.base import clock
from tests.support.lab.backup_paths import locate_private_dir, name_key_file, name_repository
from tests.support.lab.databases import (
    POSTGRESQL,
    UPLOADS_DIR,
    await_archive,
    create_stateful_project,
    query,
)
from tests.support.lab.deployments import DOMAIN
from tests.support.lab.lab import ACCESS_KEYS, BACKUP_KEY, Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
COUNT_MIGRATIONS = "#!/bin/sh\necho migrated >> {{pkg.svc_var_path}}/migrations\n"
CREATE_TABLE = "SET ROLE app; CREATE TABLE writes (number serial)"
INSERT = "INSERT INTO writes DEFAULT VALUES RETURNING number, extract(epoch FROM now())"
# This is more than one 16 MB segment of the write-ahead log.
ADD_20_MB = """
CREATE TABLE ballast AS
SELECT n, (SELECT string_agg(md5(n || '-' || i), '') FROM generate_series(1, 30) i)
FROM generate_series(1, 20000) n"""


def deploy(ann: Laptop, lab: Lab, hosts: list[str], settings: str = "") -> None:
    """Deploy a clean commit with the default backup schedule."""
    create_stateful_project(ann, "postgresql", has_files=len(hosts) == 1)
    schedule = re.search("backup-at = .*\n", (ann.folder / "stead.toml").read_text())[0]
    (ann.folder / "habitat/hooks").mkdir()
    (ann.folder / "habitat/hooks/release").write_text(COUNT_MIGRATIONS)
    ann.commit("stead.toml", schedule, f"hosts = {json.dumps(hosts)}\n{settings}")
    lab.point_dns(DOMAIN, *hosts)
    ann.stead("up")
    assert query(lab, hosts[0], CREATE_TABLE) == ""


@contextmanager
def write_continuously(ann: Laptop, host: str) -> Iterator[dict[int, float]]:
    """Commit ten rows per second. After the block, the result has each acknowledged row's time."""
    acknowledged: dict[int, float] = {}
    script, output = ann.home / "writes.sql", ann.home / "writes.out"
    script.write_text(f"{INSERT} \\watch 0.1\n")
    argv = [ann.lab.folder / "bin/ssh", host, f"sudo {POSTGRESQL} psql -XAtq app"]
    with (
        script.open() as stdin,
        output.open("w") as stdout,
        subprocess.Popen(argv, stdin=stdin, stdout=stdout) as writer,
    ):
        try:
            until("rows are written", lambda: output.read_text().count("|") > 50)
            yield acknowledged
        finally:
            writer.kill()
    rows = re.findall(r"(\d+)\|([\d.]+)\n", output.read_text())
    acknowledged.update((int(number), float(at)) for number, at in rows)


def read_rows(lab: Lab, host: str) -> list[int]:
    return list(map(int, query(lab, host, "SELECT number FROM writes ORDER BY 1").split()))


def measure_loss(lab: Lab, host: str, acknowledged: dict[int, float]) -> float:
    """Assert that the restored rows have no gaps, and return the seconds of lost writes."""
    rows = read_rows(lab, host)
    assert rows == list(range(1, len(rows) + 1))
    end = max(acknowledged.values())
    loss_s = end - acknowledged.get(rows[-1], end)
    print(f"{len(rows)} of {len(acknowledged)} rows were restored; {loss_s:.1f} s were lost")
    return loss_s


def recover_without_cache(ann: Laptop, *args: str) -> Laptop:
    """Run a command on a new laptop that reaches no package index, and print its timing."""
    bob, started = ann.clone("bob").enter_lab_network(), time.monotonic()
    bob.env |= {name: value for name, value in ann.env.items() if name.startswith("STEAD_BACKUP")}
    with bob.start(*args, "--yes") as process:
        for line in process.stdout:
            print(f"{time.monotonic() - started:5.1f} s {line}", end="", flush=True)
    assert process.returncode == 0
    assert not list(bob.home.rglob("greeter-*.hart")), "a package was built"
    return bob


def test_the_command_in_the_alert_recovers_the_last_writes(ann: Laptop, lab: Lab) -> None:
    first, second = lab.boot(2)
    deploy(ann, lab, [first, second])
    address, messages = lab.start_webhook()
    ann.stead("notify", stdin=f"{address}\n")
    assert query(lab, first, ADD_20_MB) == ""
    await_archive(lab, second)
    list_snapshots = f"ls /var/backups/stead/{name_repository('postgresql')}/snapshots"
    until(
        "a backup is copied",
        lambda: lab.run(second, list_snapshots).stdout,
        within_s=300,
        interval_s=2,
    )
    with write_continuously(ann, first) as acknowledged:
        lab.power_off(first)
    lab.point_dns(DOMAIN, second)
    command = until(
        "an alert names the command",
        lambda: re.search(
            r"stead (restore( --host[ =][\w@.]+\w)+)",
            "\n".join(message["text"] for message in messages),
        ),
        within_s=300,
    )[1]
    assert ann.json("backup", "--list")
    recover_without_cache(ann, *shlex.split(command))
    assert lab.get(second, DOMAIN, secure=False) == "fine"
    assert measure_loss(lab, second, acknowledged) <= 2
    assert query(lab, second, "SELECT count(*) FROM ballast") == "20000"


def test_host_reverted_to_disk_snapshot_is_recovered_from_second_host(
    ann: Laptop, lab: Lab
) -> None:
    first, second = lab.boot(2)
    deploy(ann, lab, [first, second])
    await_archive(lab, second)
    ann.stead("backup")
    # Snapshot the first host's disk, write a row, and then revert the disk.
    disk, snapshot = lab.folder / "web1/changes", lab.folder / "snapshot"
    lab.power_off(first)
    subprocess.run(["cp", "-a", disk, snapshot], check=True)
    lab.power_on(first)
    until(
        "a row is written",
        lambda: re.match(r"\d+\|", query(lab, first, INSERT)),
        within_s=180,
        interval_s=3,
    )
    await_archive(lab, second)
    rows = read_rows(lab, first)
    lab.power_off(first)
    shutil.rmtree(disk)
    snapshot.rename(disk)
    lab.power_on(first)
    until(
        "the host has rejoined as a new member",
        lambda: len(json.loads(lab.run(second, "stead ring members --json").stdout)) == 3,
        within_s=180,
        interval_s=3,
    )
    # A deployment is refused, and the command that the status suggests recovers the row.
    ann.stead("up", "--yes", code=Exit.CONFLICT)
    cause = ann.json("status", code=Exit.PROBLEM_FOUND)["checks"][0]
    ann.stead(*cause["command"].split()[1:], "--yes")
    assert read_rows(lab, second) == rows
    locked_out = lab.run(first, "systemctl is-active stead; ls /hab/cache/keys/*.sym.key")
    assert locked_out.stdout == "inactive\n"
    ann.stead("host", "add", first, "--yes")
    await_archive(lab, first)

    # A deleted repository is also recovered from the other host, and backups then resume.
    ann.stead("backup")
    # The archiver writes every few seconds, so `rm -r` alone could find new files.
    lab.run_checked(second, "cd /var/backups && mv stead deleted && rm -r deleted")
    ann.stead("restore", "--at=latest", "--yes")
    assert read_rows(lab, second) == rows
    ann.stead("backup")


def test_restore_from_bucket_loses_at_most_one_minute(ann: Laptop, lab: Lab) -> None:
    old_host, new_host = lab.boot(2)
    ann.env |= ACCESS_KEYS | BACKUP_KEY
    deploy(ann, lab, [old_host], f'backup-to = "{lab.create_bucket("backups")}/all"\n')
    await_archive(lab, old_host)
    with write_continuously(ann, old_host) as acknowledged:
        time.sleep(75)  # Without the log, more than the allowed minute would be lost.
        lab.power_off(old_host)
    lab.point_dns(DOMAIN, new_host)
    key = ann.home / name_key_file()
    recover_without_cache(ann, "restore", *format_host_options([new_host]), f"--key={key}")
    assert lab.get(new_host, DOMAIN, secure=False) == "fine"
    assert measure_loss(lab, new_host, acknowledged) <= 60


def test_the_copy_host_has_the_last_writes_that_a_bucket_lacks(ann: Laptop, lab: Lab) -> None:
    data_host, copy_host, new_host = lab.boot(3)
    ann.env |= ACCESS_KEYS | BACKUP_KEY
    location = f'backup-to = "{lab.create_bucket("backups")}/all"\n'
    deploy(ann, lab, [data_host, copy_host], location)
    ann.stead("backup")
    await_archive(lab, copy_host)
    streamed = {"data": "postgresql", "copy": copy_host, "saved_until": None, "loss_s": 2}
    until(
        "the status counts the copy host",
        lambda: streamed in ann.json("status", code=None)["data_at_risk"],
        within_s=90,
        interval_s=5,
    )
    with write_continuously(ann, data_host) as acknowledged:
        lab.power_off(data_host)
    lab.point_dns(DOMAIN, new_host, copy_host)

    ann.stead("restore", *format_host_options([new_host, copy_host]), "--yes")

    assert measure_loss(lab, new_host, acknowledged) <= 2
    await_archive(lab, copy_host)


def restore_between_commits(ann: Laptop, lab: Lab, host: str) -> None:
    """Check that `--at` restores exactly the rows that were committed before that time."""
    await_archive(lab, host)
    rows_at = {}
    for number in (101, 102, 103):
        assert query(lab, host, f"INSERT INTO writes VALUES ({number})") == ""
        rows_at[format_at(clock.wall())] = read_rows(lab, host)
    # The second restore brings back a row that the first one has discarded.
    for moment in list(rows_at)[:2]:
        result = ann.json("restore", f"--at={moment}", "--yes")
        assert result["moments"]["postgresql"] == moment
        assert read_rows(lab, host) == rows_at[moment]
        await_archive(lab, host)
    ann.stead("restore", "--at=2020-01-01T00:00", "--yes", code=Exit.NOT_FOUND)
    assert read_rows(lab, host) == rows_at[moment]


def test_data_is_restored_to_staging_to_before_a_release_and_to_a_given_time(
    ann: Laptop, lab: Lab
) -> None:
    production, staging = lab.boot(2)
    deploy(ann, lab, [production])
    ann.stead("up", "--env=staging", f"--host={staging}", "--domain=staging.test")
    ann.commit()
    ann.stead("set", "--env=staging", "MOOD=rehearsing")
    lab.run_checked(production, f"echo real > {UPLOADS_DIR}/note")
    ann.stead("backup")
    await_archive(lab, production)

    # Staging gets production's data, but not its secrets, subscriptions or archive command.
    outside_effects = """
        ALTER SYSTEM SET archive_command = 'true';
        CREATE SUBSCRIPTION feed CONNECTION 'host=/nonexistent' PUBLICATION news
        WITH (connect = false);
        ALTER SUBSCRIPTION feed ENABLE;"""
    assert "ERROR" not in query(lab, production, outside_effects + INSERT)
    print_secrets = (
        f"cat {locate_private_dir()}-staging/backup.key /hab/svc/*-postgresql/config/accounts.sql"
    )
    staging_secrets = lab.run(staging, print_secrets).stdout
    history = ann.json("releases")

    ann.stead("restore", "--from-env=staging", "--yes", code=Exit.USAGE)
    ann.stead("restore", "--env=staging", "--from-env=production", "--yes")
    assert lab.get(staging, "staging.test", secure=False).split() == ["real", "rehearsing"]
    migrations = lab.run(staging, "cat /hab/svc/greeter-staging/var/migrations").stdout
    # The migration hook ran for the first deployment, and again on production's data.
    assert len(migrations.split()) == 2
    psql = f"{POSTGRESQL.replace('greeter', 'greeter-staging')} psql -XAtq app"
    checks = """
        SELECT count(*) FROM writes; SELECT subenabled FROM pg_subscription;
        SELECT count(*) FROM pg_file_settings WHERE name = 'archive_command';"""
    # Staging has the row, a disabled subscription, and no archive command.
    assert lab.run(staging, psql, checks).stdout.split() == ["1", "f", "0"]
    assert lab.run(staging, print_secrets).stdout == staging_secrets != ""
    assert ann.json("releases") == history
    assert query(lab, production, "SELECT subenabled FROM pg_subscription") == "t"

    # --before-release undoes a destructive migration, and returns to the matching older code.
    ann.commit("server.pl", "]} $ENV{MOOD}", "]} $ENV{MOOD} migrated")
    started_at = clock.wall()
    ann.stead("up")
    query(lab, production, "DROP TABLE writes")
    undo = ("restore", f"--before-release={ann.json('releases')[0]['number']}", "--yes")
    result = ann.json(*undo)
    assert datetime.fromisoformat(result["moments"]["postgresql"]).timestamp() > started_at
    assert read_rows(lab, production) == [1]
    assert lab.get(production, DOMAIN, secure=False).split() == ["real", "fine"]

    ann.git("checkout", "HEAD~2")
    restore_between_commits(ann, lab, production)
