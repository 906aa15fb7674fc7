"""Backups of a project, and its restore on new hosts after all old ones are lost."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from supervisor.monitoring.incidents.core.verdict import CAUSE_WAIT_S
from tests.support.lab.deployments import deployed
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
QUICK = 'healthy-for = "1s"\n'
ADD_USER = "from django.contrib.auth.models import User; User.objects.create_user({!r})"


def test_django_with_postgresql_comes_back_from_a_copy_on_the_laptop(
    ann: Laptop, hosts: Lab, tmp_path: Path
) -> None:
    old = hosts.boot(2)
    hosts.point("shop.test", *old)
    refused = ann.create("shop", QUICK).stead("up", *naming(old), "--domain=shop.test", code=6)
    assert "stores data in db.sqlite3" in refused
    assert "stead up --database postgresql" in refused
    ann.stead("up", "--database", "postgresql")
    imported = "MAIL_FROM=shop@example.org\nDATABASE_URL=postgres://old.invalid/shop\n"
    assert "skipped DATABASE_URL" in ann.stead("set", "--from=-", given=imported)
    ann.stead("run", "python", "manage.py", "shell", "-c", ADD_USER.format("first"))
    assert {hosts.get(host, "shop.test") for host in old} == {"shop 1 shop@example.org users=1"}
    key = ann.run("run", "printenv", "SECRET_KEY").stdout
    ann.stead("down", "--yes")
    assert "restore test passed" in ann.stead("backup", "--test", f"--copy-to={tmp_path / 'copy'}")
    ann.stead("up")
    assert "stores the data of shop" in ann.stead("host", "remove", old[0], "--yes", code=6)

    ann.stead("run", "python", "manage.py", "shell", "-c", ADD_USER.format("second"))
    row = ann.json("backup", "--list")[-1]  # The archiver has made the first one.
    assert "replace its data" in ann.stead("restore", row["id"], code=6)
    assert hosts.get(old[1], "shop.test").endswith("users=2")
    ann.stead("restore", row["id"], "--yes")
    assert hosts.get(old[1], "shop.test").endswith("users=1")

    hosts.lose()
    new = hosts.boot(1)
    hosts.point("shop.test", *new)
    ann.stead("restore", *naming(new), f"--from={tmp_path / 'copy'}")
    assert hosts.get(new[0], "shop.test") == "shop 1 shop@example.org users=1"
    assert ann.run("run", "printenv", "SECRET_KEY").stdout == key
    assert ann.run("run", "printenv", "PGSSLMODE").stdout == "disable\n", (
        "Go's lib/pq would require TLS"
    )
    assert "contained backups that the host does not have" in ann.stead(
        "backup", f"--copy-to={tmp_path / 'copy'}"
    )
    assert len(list((tmp_path / "copy").glob("shop*/snapshots"))) == 2


@pytest.mark.parametrize("place", ["host", "bucket"])
def test_files_and_sqlite_come_back_from_another_place(
    ann: Laptop, hosts: Lab, tmp_path: Path, place: str
) -> None:
    """With another laptop, which has only the code and the key."""
    old, new = hosts.boot(2)
    if place == "host":
        (store,) = hosts.boot(1)
        hosts.feed(
            store,
            "cat >/etc/issue.net; echo Banner /etc/issue.net >>/etc/ssh/sshd_config; "
            "systemctl restart ssh",
            b"Staff only.\n",
        )
        address = f"{store}:/home/deploy/backups"
    else:
        address = f"{hosts.bucket('backups')}/all"
        ann.env |= {"STEAD_BACKUP_ACCESS_KEY_ID": "id", "STEAD_BACKUP_SECRET_ACCESS_KEY": "secret"}
    ann.create("greeter", f'{QUICK}backup-to = "{address}"\n')
    ann.commit("habitat/plan.toml", "overlap = true", 'data = ["app/uploads/"]')
    ann.stead("up", f"--host={old}")
    ann.stead("set", "API_TOKEN", given="hunter2\n")
    # its last change is only in its log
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
                given=(tmp_path / name).read_bytes().hex().upper(),
            )
    ann.stead("run", "sh", "-c", "echo picture > uploads/a.png")
    hosts.run(old, "cd /hab/svc/greeter && mv data /srv/disk && ln -s /srv/disk data")
    ann.stead("backup")
    assert "last restore test" in ann.json("status")["backup"]
    hosts.run(
        old,
        """sed -i 's/"saved": [0-9.]*/"saved": 1700000000/' /hab/projects/greeter/backup.json""",
    )
    assert "the last backup is " in ann.stead("status", code=12)

    hosts.lose(old)
    ann.commit()
    bob = ann.clone("bob")
    bob.env |= {name: value for name, value in ann.env.items() if name.startswith("STEAD_BACKUP_")}
    assert "stead restore" in bob.stead("up", f"--host={new}", code=8), (
        "it would replace the backups"
    )
    assert "--key FILE" in bob.stead("restore", f"--host={new}", code=8)
    bob.stead("restore", "--yes", f"--key={ann.home}/data/stead/backup-keys/greeter")
    shown = bob.run(
        "run",
        "sh",
        "-c",
        "cat uploads/a.png; echo $API_TOKEN; touch uploads/a.png && basenc --base16 -w 0 "
        "uploads/notes.db",
    )
    picture, token, database = shown.stdout.split()
    (tmp_path / "restored.db").write_bytes(bytes.fromhex(database))
    with closing(sqlite3.connect(tmp_path / "restored.db")) as notes:
        assert (picture, token, notes.execute("SELECT * FROM notes").fetchall()) == (
            "picture",
            "hunter2",
            [("kept",)],
        )
    bob.stead("backup")
    assert len(bob.json("backup", "--list")) == 2


def test_a_backup_that_fails_is_reported_to_the_webhook(ann: Laptop, hosts: Lab) -> None:
    (host,), (address, messages) = deployed(ann, 1), hosts.webhook()
    assert "is not a valid HTTP or HTTPS URL" in ann.stead(
        "notify", given="hooks.example.org/T0K3N", code=3
    )
    assert "returned HTTP 404" in ann.stead("notify", given=f"{address}x\n", code=7)
    assert ann.json("status")["notifications"].startswith("no webhook")
    hosts.run(host, "mv /var/backups/stead /var/backups/moved")
    ann.stead("backup", code=11)
    ann.stead("notify", given=f"{address}\n")
    until(
        "the failure from before is reported",
        lambda: messages[-1]["type"] == "job failed",
        within_s=60 + CAUSE_WAIT_S,
    )
    assert (
        messages[-2]["text"]
        == "Incidents for greeter.default will now be reported here, as requested by ann."
    )
    assert messages[-1]["text"].startswith("Job greeter-backup on web1 failed")
    search = "grep -rlsa -f - /hab/sup /hab/projects /etc /proc/*/cmdline"
    assert (
        hosts.run(host, search, "T0K3N").stdout,
        bool(hosts.run(host, search, "stead.notifications").stdout),
    ) == ("", True)
    assert "T0K3N" not in ann.said + hosts.run(host, "journalctl").stdout
    assert "replace the webhook" in ann.stead("notify", given=f"{address}\n", code=6)
    ann.stead("notify", "--yes", given=f"{address}\n")
    ann.stead("notify", "--off", "--yes")
    assert ann.json("status", code=12)["notifications"].startswith("no webhook")


def test_a_damaged_upload_a_wrong_clock_and_a_full_disk_do_not_spoil_the_backups(
    ann: Laptop, hosts: Lab, tmp_path: Path
) -> None:
    (host,) = hosts.boot(1)
    ann.create("greeter", QUICK)
    ann.commit("habitat/plan.toml", "overlap = true", 'data = ["app/uploads/"]')
    ann.stead("up", f"--host={host}")
    uploads = "/hab/svc/greeter/data/uploads"
    with closing(sqlite3.connect(tmp_path / "whole.db")) as whole:
        whole.executescript("CREATE TABLE t AS SELECT zeroblob(100000)")
    hosts.feed(
        host,
        f"cd {uploads}; cat > attachment.bin; echo first > note; chown hab-greeter: *",
        (tmp_path / "whole.db").read_bytes()[:8192],
    )
    hosts.feed(host, "cat > /tmp/motd; stead file upload greeter.default /tmp/motd", b"welcome")
    assert "'uploads/attachment.bin' could not be copied as a SQLite database" in ann.stead(
        "backup"
    )
    assert "attachment.bin" in ann.json("status")["backup_notes"][0]

    # The last backup gets a date far in the future, as if the clock had been wrong.
    restic = (
        "RESTIC_PASSWORD_FILE=/hab/projects/greeter/backup.key stead pkg exec stead/backup restic "
        "-r /var/backups/stead/greeter"
    )
    hosts.feed(
        host, f"{restic} backup --tag sequence=2 --time '2090-01-01 00:00:00' {uploads}", b""
    )
    hosts.feed(
        host,
        """sed -i -E 's/"(saved|tested)": [0-9.]*/"\\1": 3786912000/g' """
        """/hab/projects/greeter/backup.json""",
        b"",
    )
    assert "the last backup is dated in the future" in ann.stead("status", code=12)
    hosts.feed(host, f"echo second > {uploads}/note", b"")
    assert "restore test passed" in ann.stead("backup")
    hosts.feed(host, f"rm {uploads}/*; stead file remove greeter.default motd", b"")
    assert "has a timestamp in the future" in ann.stead("restore", "--yes")
    restored = hosts.run(
        host,
        f"cat {uploads}/note /hab/svc/greeter/files/motd; echo; wc -c < {uploads}/attachment.bin",
    ).stdout
    assert restored.split() == ["second", "welcome", "8192"]

    hosts.feed(host, "cd /hab/svc/greeter; mv data /srv/old; ln -s /srv/old data", b"")
    assert "mount --bind /srv/old" in ann.stead("restore", "--yes", code=6), (
        "the application could not start again"
    )
    disk = (
        "cd /hab/svc/greeter; rm data; mkdir data; mount -t tmpfs -o size=40m,mode=755 tmpfs data; "
        "cp -a /srv/old/. data"
    )
    hosts.feed(host, f"{disk}; head -c 25M /dev/urandom > {uploads}/large", b"")
    assert "the backup was saved, but its restore test failed" in ann.stead(
        "backup", "--test", code=11
    )
    assert hosts.run(host, "du -sm /hab/svc/greeter/data").stdout.split()[0] == "26", (
        "the test has left nothing on the disk"
    )
    hosts.feed(host, f"truncate -s 1M {uploads}/large", b"")
    ann.stead("backup", "--test")
    assert "/hab/svc/greeter/data/.stead/before-restore-" in ann.stead("restore", "--yes")


def test_an_incomplete_backup_is_restored_only_on_request(
    ann: Laptop, hosts: Lab, tmp_path: Path
) -> None:
    (host,) = hosts.boot(1)
    ann.create("greeter", QUICK)
    ann.stead("up", f"--host={host}")
    data = "/hab/svc/greeter/data"
    with closing(sqlite3.connect(tmp_path / "app.db")) as database:
        database.executescript("CREATE TABLE t AS SELECT 1")
    hosts.feed(
        host,
        f"cd {data}; cat > app.db; chown hab-greeter: app.db",
        (tmp_path / "app.db").read_bytes(),
    )
    ann.stead("backup")
    hosts.feed(host, f"echo destroyed > {data}/app.db", b"")
    assert "'app.db' could not be copied" in ann.stead("backup", code=11)
    assert "when this backup was made: 'app.db'" in ann.stead("restore", "--yes", code=11)

    # Even root cannot read this file of the kernel.
    hosts.feed(
        host,
        f"cd {data}; rm app.db; echo kept > note; touch bad; mount --bind /proc/1/clear_refs bad",
        b"",
    )
    assert "bad' cannot be read" in ann.stead("backup", code=11)
    hosts.feed(host, f"cd {data}; umount bad; rm note", b"")
    assert [row["complete"] for row in ann.json("backup", "--list")] == [True, False, False]
    assert "some files could not be read" in ann.stead("restore", "--yes", code=11)
    ann.stead("restore", "--yes", "--partial")
    assert hosts.run(host, f"cat {data}/note").stdout == "kept\n"
