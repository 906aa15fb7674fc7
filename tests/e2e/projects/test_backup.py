"""Backups of a project, and its restore on new hosts after all old ones are lost.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.lab.backup_paths import locate_private_dir, name_key_file, name_repository
from tests.support.lab.databases import UPLOADS_DIR
from tests.support.lab.deployments import FAST_ROLLOUT
from tests.support.lab.lab import BACKUP_KEY, Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
ADD_USER = "from django.contrib.auth.models import User; User.objects.create_user({!r})"


def test_django_project_with_postgresql_is_restored_from_local_copy(
    ann: Laptop, lab: Lab, tmp_path: Path
) -> None:
    old_hosts = lab.boot(2)
    lab.point_dns("shop.test", *old_hosts)
    # SQLite cannot be shared by two hosts, so the project must switch to PostgreSQL.
    error_output = ann.create("shop", FAST_ROLLOUT).stead(
        "up", *format_host_options(old_hosts), "--domain=shop.test", code=Exit.CONFLICT
    )
    assert "stores data in db.sqlite3" in error_output
    assert "stead up --database postgresql" in error_output
    ann.stead("up", "--database", "postgresql")
    dotenv = "MAIL_FROM=shop@example.org\nDATABASE_URL=postgres://old.invalid/shop\n"
    assert "skipped DATABASE_URL" in ann.stead("set", "--from=-", stdin=dotenv)
    ann.stead("run", "python", "manage.py", "shell", "-c", ADD_USER.format("first"))
    assert {lab.get(host, "shop.test") for host in old_hosts} == {"shop 1 shop@example.org users=1"}
    key = ann.run("run", "printenv", "SECRET_KEY").stdout
    ann.stead("down", "--yes")
    assert "restore test passed" in ann.stead("backup", "--test", f"--copy-to={tmp_path / 'copy'}")
    ann.stead("up")

    # A restore needs confirmation, and removes the user who was added after the backup.
    ann.stead("run", "python", "manage.py", "shell", "-c", ADD_USER.format("second"))
    backup = ann.json("backup", "--list")[-1]  # The first backup was automatic.
    assert "replace its data" in ann.stead("restore", backup["id"], code=Exit.CONFLICT)
    assert lab.get(old_hosts[1], "shop.test").endswith("users=2")
    ann.stead("restore", backup["id"], "--yes")
    assert lab.get(old_hosts[1], "shop.test").endswith("users=1")

    # After the loss of all hosts, the local copy restores the data and the secrets.
    lab.power_off()
    new_hosts = lab.boot(1)
    lab.point_dns("shop.test", *new_hosts)
    ann.stead("restore", *format_host_options(new_hosts), f"--from={tmp_path / 'copy'}")
    assert lab.get(new_hosts[0], "shop.test") == "shop 1 shop@example.org users=1"
    assert ann.run("run", "printenv", "SECRET_KEY").stdout == key
    assert ann.run("run", "printenv", "PGSSLMODE").stdout == "disable\n", (
        "Go's lib/pq would require TLS"
    )
    # The local copy keeps its earlier backups, even if the new host has a new repository.
    earlier = {path.name for path in (tmp_path / "copy").rglob("snapshots/*")}
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    assert earlier < {path.name for path in (tmp_path / "copy").rglob("snapshots/*")}


def test_files_and_sqlite_are_restored_from_sftp_server(
    ann: Laptop, lab: Lab, tmp_path: Path
) -> None:
    """The restore runs on a second laptop that has only the source code and the backup key."""
    old_host, new_host, store = lab.boot(3)
    lab.run_checked(
        store,
        "cat >/etc/issue.net; echo Banner /etc/issue.net >>/etc/ssh/sshd_config; "
        "systemctl restart ssh",
        b"Staff only.\n",
    )
    address = f"{store}:/home/deploy/backups"
    ann.env |= BACKUP_KEY
    ann.create("greeter", f'{FAST_ROLLOUT}backup-to = "{address}"\n')
    ann.commit("habitat/plan.toml", "overlap = true", 'data = ["app/uploads/"]')
    ann.stead("up", f"--host={old_host}")

    # A backup that is too old is replaced.
    ann.stead("backup")
    count, state_file = len(ann.json("backup", "--list")), f"{locate_private_dir()}/backup.json"
    lab.run_checked(old_host, f"""sed -i 's/"saved": [0-9.]*/"saved": 1700000000/' {state_file}""")
    ann.stead("set", "API_TOKEN", stdin="hunter2\n")  # Any event makes the host read that file.
    until(
        "a regular backup is made",
        lambda: len(ann.json("backup", "--list")) > count,
        within_s=90,
        interval_s=5,
    )

    # Upload a SQLite database whose last transaction exists only in its write-ahead log.
    with closing(sqlite3.connect(tmp_path / "notes.db")) as notes:
        notes.executescript(
            "PRAGMA journal_mode=WAL; CREATE TABLE notes (text); INSERT INTO notes VALUES ('kept');"
        )
        for name in ("notes.db", "notes.db-wal"):
            ann.stead(
                "run",
                "sh",
                "-c",
                f"basenc --base16 -d > uploads/{name}",
                stdin=(tmp_path / name).read_bytes().hex().upper(),
            )
    ann.stead("run", "sh", "-c", "echo picture > uploads/a.png")
    # The backup must follow a symlinked data directory.
    lab.run(old_host, "cd /hab/svc/greeter && mv data /srv/disk && ln -s /srv/disk data")
    ann.stead("backup")
    assert "last restore test" in ann.json("status")["backup"]
    first_id = ann.json("backup", "--list")[-1]["id"]

    lab.power_off(old_host)
    ann.commit()
    bob = ann.clone("bob")
    assert "stead restore" in bob.stead("up", f"--host={new_host}", code=Exit.DENIED), (
        "a fresh deployment must not overwrite the existing backups"
    )
    assert "--key FILE" in bob.stead("restore", f"--host={new_host}", code=Exit.DENIED)
    bob.stead("restore", f"--host={new_host}", "--yes", f"--key={ann.home / name_key_file()}")
    result = bob.run(
        "run",
        "sh",
        "-c",
        "cat uploads/a.png; echo $API_TOKEN; touch uploads/a.png && basenc --base16 -w 0 "
        "uploads/notes.db",
    )
    picture, token, database = result.stdout.split()
    (tmp_path / "restored.db").write_bytes(bytes.fromhex(database))
    with closing(sqlite3.connect(tmp_path / "restored.db")) as notes:
        assert (picture, token, notes.execute("SELECT * FROM notes").fetchall()) == (
            "picture",
            "hunter2",
            [("kept",)],
        )
    bob.stead("backup")
    assert first_id in [row["id"] for row in bob.json("backup", "--list")[:-1]]


def report_failed_backup_to_webhook(ann: Laptop, lab: Lab, host: str) -> None:
    address, messages = lab.start_webhook()
    assert "is not a valid HTTP or HTTPS URL" in ann.stead(
        "notify", stdin="hooks.example.org/T0K3N", code=Exit.INVALID_INPUT
    )
    assert "returned HTTP 404" in ann.stead("notify", stdin=f"{address}x\n", code=Exit.UNAVAILABLE)
    assert ann.json("status")["notifications"].startswith("no webhook")
    ann.stead("backup")
    lab.run(host, "mv /var/backups/stead /var/backups/moved")
    ann.stead("backup", code=Exit.SERVICE_FAILED)
    ann.stead("notify", stdin=f"{address}\n")
    until(
        "the earlier failure is reported",
        lambda: messages[-1]["type"] == "backup problem",
        within_s=180,
    )
    assert messages[-2]["text"].endswith("will now be reported here, as requested by ann.")
    assert "backup" in messages[-1]["text"]

    # The webhook's token must not be stored or logged in plain text. The second search is a
    # control, which must find something.
    search = "grep -rlsa -f - /hab/sup /hab/projects /etc /proc/*/cmdline"
    assert (
        lab.run(host, search, "T0K3N").stdout,
        bool(lab.run(host, search, "stead.notifications").stdout),
    ) == ("", True)
    assert "T0K3N" not in ann.all_output + lab.run(host, "journalctl").stdout
    assert "replace the webhook" in ann.stead("notify", stdin=f"{address}\n", code=Exit.CONFLICT)
    ann.stead("notify", "--yes", stdin=f"{address}\n")
    ann.stead("notify", "--off", "--yes")
    assert ann.json("status", code=Exit.PROBLEM_FOUND)["notifications"].startswith("no webhook")
    lab.run_checked(host, "rm -rf /var/backups/stead; mv /var/backups/moved /var/backups/stead")


def back_up_with_damaged_upload_and_wrong_clock(
    ann: Laptop, lab: Lab, host: str, tmp_path: Path
) -> None:
    # An upload that is a truncated SQLite database causes only a warning.
    with closing(sqlite3.connect(tmp_path / "whole.db")) as database:
        database.executescript("CREATE TABLE t AS SELECT zeroblob(100000)")
    lab.run_checked(
        host,
        f"cd {UPLOADS_DIR}; cat > attachment.bin; echo first > note; chown hab-greeter: *",
        (tmp_path / "whole.db").read_bytes()[:8192],
    )
    lab.run_checked(
        host, "cat > /tmp/motd; stead file upload greeter.default /tmp/motd", b"welcome"
    )
    assert "'uploads/attachment.bin' could not be copied as a SQLite database" in ann.stead(
        "backup"
    )
    assert "attachment.bin" in ann.json("status")["backup_notes"][0]

    # The last backup gets a date far in the future, as if the clock had been wrong.
    restic = (
        f"RESTIC_PASSWORD_FILE={locate_private_dir()}/backup.key stead pkg exec stead/backup "
        f"restic -r /var/backups/stead/{name_repository()}"
    )
    lab.run_checked(
        host, f"{restic} backup --tag sequence=2 --time '2090-01-01 00:00:00' {UPLOADS_DIR}"
    )
    lab.run_checked(
        host,
        """sed -i -E 's/"(saved|tested)": [0-9.]*/"\\1": 3786912000/g' """
        f"{locate_private_dir()}/backup.json",
    )
    lab.run_checked(host, f"echo second > {UPLOADS_DIR}/note")
    assert "restore test passed" in ann.stead("backup")
    lab.run_checked(host, f"rm {UPLOADS_DIR}/*; stead file remove greeter.default motd")
    newest = ann.json("backup", "--list")[-1]
    assert not newest["at"].startswith("2090")
    assert ann.json("restore", "--yes")["backup"] == newest["id"]
    restored = lab.run(
        host,
        f"cat {UPLOADS_DIR}/note /hab/svc/greeter/files/motd; echo; "
        f"wc -c < {UPLOADS_DIR}/attachment.bin",
    ).stdout
    assert restored.split() == ["second", "welcome", "8192"]


def move_data_to_small_disk(ann: Laptop, lab: Lab, host: str) -> None:
    """Check that a restore rejects a symlinked data directory, but accepts a mount point."""
    lab.run_checked(host, "cd /hab/svc/greeter; mv data /srv/old; ln -s /srv/old data")
    assert "mount --bind /srv/old" in ann.stead("restore", "--yes", code=Exit.CONFLICT), (
        "the application could not restart with a symlinked data directory"
    )

    # On a nearly full disk, the backup is saved, but its restore test fails.
    mount_small_disk = (
        "cd /hab/svc/greeter; rm data; mkdir data; mount -t tmpfs -o size=40m,mode=755 tmpfs data; "
        "cp -a /srv/old/. data"
    )
    lab.run_checked(host, f"{mount_small_disk}; head -c 25M /dev/urandom > {UPLOADS_DIR}/large")
    assert "the backup was saved, but its restore test failed" in ann.stead(
        "backup", "--test", code=Exit.SERVICE_FAILED
    )
    assert lab.run(host, "du -sm /hab/svc/greeter/data").stdout.split()[0] == "26", (
        "the restore test must delete its temporary files"
    )
    lab.run_checked(host, f"truncate -s 1M {UPLOADS_DIR}/large")
    ann.stead("backup", "--test")
    ann.stead("restore", "--yes")
    assert lab.run(host, "ls /hab/svc/greeter/data/.stead/*/uploads/large").stdout
    lab.run_checked(host, "mount -o remount,size=4g /hab/svc/greeter/data")


def restore_incomplete_backups(ann: Laptop, lab: Lab, host: str, tmp_path: Path) -> None:
    """Check that a backup with a damaged or unreadable file is restored only with --partial."""
    data = "/hab/svc/greeter/data"
    with closing(sqlite3.connect(tmp_path / "app.db")) as database:
        database.executescript("CREATE TABLE t AS SELECT 1")
    lab.run_checked(
        host,
        f"cd {data}; cat > app.db; chown hab-greeter: app.db",
        (tmp_path / "app.db").read_bytes(),
    )
    ann.stead("backup")
    lab.run_checked(host, f"echo destroyed > {data}/app.db")
    assert "'app.db' could not be copied" in ann.stead("backup", code=Exit.SERVICE_FAILED)
    assert "when this backup was made: 'app.db'" in ann.stead(
        "restore", "--yes", code=Exit.SERVICE_FAILED
    )

    # Even root cannot read this file of the kernel.
    lab.run_checked(
        host,
        f"cd {data}; rm app.db; echo kept > note; touch bad; mount --bind /proc/1/clear_refs bad",
    )
    assert "bad' cannot be read" in ann.stead("backup", code=Exit.SERVICE_FAILED)
    lab.run_checked(host, f"cd {data}; umount bad; rm note")
    # Only the first of these three backups is complete.
    assert [row["complete"] for row in ann.json("backup", "--list")[-3:]] == [True, False, False]
    assert "some files could not be read" in ann.stead("restore", "--yes", code=Exit.SERVICE_FAILED)
    ann.stead("restore", "--yes", "--partial")
    assert lab.run(host, f"cat {data}/note").stdout == "kept\n"


def test_backup_problems_are_reported_and_data_stays_restorable(
    ann: Laptop, lab: Lab, tmp_path: Path
) -> None:
    (host,) = lab.boot(1)
    ann.create("greeter", FAST_ROLLOUT)
    ann.commit("habitat/plan.toml", "overlap = true", 'data = ["app/uploads/"]')
    ann.stead("up", f"--host={host}")
    report_failed_backup_to_webhook(ann, lab, host)
    back_up_with_damaged_upload_and_wrong_clock(ann, lab, host, tmp_path)
    move_data_to_small_disk(ann, lab, host)
    restore_incomplete_backups(ann, lab, host, tmp_path)
