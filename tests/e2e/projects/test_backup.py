"""Backups of a project, and its restore on new hosts after all old ones are lost."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from tests.e2e.projects.test_up import deployed
from tests.e2e.story import until
from tests.supervisor.project.lab import Lab
from tests.supervisor.project.laptop import Laptop, naming

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2400), pytest.mark.xdist_group("projects")]
QUICK = 'healthy-for = "1s"\n'
ADD_USER = "from django.contrib.auth.models import User; User.objects.create_user({!r})"


def test_django_with_postgresql_comes_back_from_a_copy_on_the_laptop(ann: Laptop, hosts: Lab, tmp_path: Path) -> None:
    old = hosts.boot(2)
    hosts.point("shop.test", *old)
    refused = ann.create("shop", QUICK).stead("up", *naming(old), "--domain=shop.test", code=6)
    assert "keeps data in db.sqlite3" in refused
    assert "stead up --database postgresql" in refused
    ann.stead("up", "--database", "postgresql")
    ann.stead("set", "MAIL_FROM=shop@example.org")
    ann.stead("run", "python", "manage.py", "shell", "-c", ADD_USER.format("first"))
    assert {hosts.get(host, "shop.test") for host in old} == {"shop 1 shop@example.org users=1"}
    key = ann.run("run", "printenv", "SECRET_KEY").stdout
    ann.stead("down", "--yes")
    assert "restored in a test" in ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    ann.stead("up")
    assert "has the data of shop" in ann.stead("host", "remove", old[0], "--yes", code=6)

    ann.stead("run", "python", "manage.py", "shell", "-c", ADD_USER.format("second"))
    (row,) = ann.json("backup", "--list")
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


@pytest.mark.parametrize("place", ["host", "bucket"])
def test_files_and_sqlite_come_back_from_another_place(ann: Laptop, hosts: Lab, tmp_path: Path, place: str) -> None:
    """With another laptop, which has only the code and the key."""
    old, new = hosts.boot(2)
    if place == "host":
        address = f"{hosts.boot(1)[0]}:/home/deploy/backups"
    else:
        address = f"{hosts.bucket('backups')}/all"
        ann.env |= {"STEAD_BACKUP_ACCESS_KEY_ID": "id", "STEAD_BACKUP_SECRET_ACCESS_KEY": "secret"}
    ann.create("greeter", f'{QUICK}backup-to = "{address}"\n')
    ann.commit("habitat/plan.toml", "overlap = true", 'data = ["app/uploads/"]')
    ann.stead("up", f"--host={old}")
    ann.stead("set", "API_TOKEN", given="hunter2\n")
    with closing(sqlite3.connect(tmp_path / "notes.db")) as notes:  # its last change is only in its log
        notes.executescript("PRAGMA journal_mode=WAL; CREATE TABLE notes (text); INSERT INTO notes VALUES ('kept');")
        for name in ("notes.db", "notes.db-wal"):
            ann.stead("run", "sh", "-c", f"basenc --base16 -d > uploads/{name}", given=(tmp_path / name).read_bytes().hex().upper())
    ann.stead("run", "sh", "-c", "echo picture > uploads/a.png")
    hosts.run(old, "cd /hab/svc/greeter && mv data /srv/disk && ln -s /srv/disk data")
    ann.stead("backup")
    assert "restored in a test" in ann.json("status")["backup"]
    hosts.run(old, """sed -i 's/"saved": [0-9.]*/"saved": 1700000000/' /hab/projects/greeter/backup.json""")
    assert "the last backup is " in ann.stead("status", code=12)

    hosts.lose(old)
    ann.commit()
    bob = ann.clone("bob")
    bob.env |= {name: value for name, value in ann.env.items() if name.startswith("STEAD_BACKUP_")}
    assert "stead restore" in bob.stead("up", f"--host={new}", code=8), "it would replace the backups"
    assert "--key FILE" in bob.stead("restore", f"--host={new}", code=8)
    bob.stead("restore", "--yes", f"--key={ann.home}/data/stead/backup-keys/greeter")
    shown = bob.run("run", "sh", "-c", "cat uploads/a.png; echo $API_TOKEN; touch uploads/a.png && basenc --base16 -w 0 uploads/notes.db")
    picture, token, database = shown.stdout.split()
    (tmp_path / "restored.db").write_bytes(bytes.fromhex(database))
    with closing(sqlite3.connect(tmp_path / "restored.db")) as notes:
        assert (picture, token, notes.execute("SELECT * FROM notes").fetchall()) == ("picture", "hunter2", [("kept",)])
    bob.stead("backup")
    assert len(bob.json("backup", "--list")) == 2


def test_a_backup_that_fails_is_reported_to_the_webhook(ann: Laptop, hosts: Lab) -> None:
    (host,), (address, messages) = deployed(ann, 1), hosts.webhook()
    assert "is no web address" in ann.stead("notify", given="hooks.example.org/T0K3N", code=3)
    assert "answered with status 404" in ann.stead("notify", given=f"{address}x\n", code=7)
    assert ann.json("status")["notifications"].startswith("no webhook")
    hosts.run(host, "mv /var/backups/stead /var/backups/moved")
    ann.stead("backup", code=11)
    ann.stead("notify", given=f"{address}\n")
    until("the failure from before is reported", lambda: messages[-1]["type"] == "job failed")
    assert messages[-2]["text"] == "Incidents of greeter.default are reported here from now on, as ann has asked."
    assert messages[-1]["text"].startswith("Job greeter-backup on web1 failed")
    search = "grep -rlsa -f - /hab/sup /hab/projects /etc /proc/*/cmdline"
    assert (hosts.run(host, search, "T0K3N").stdout, bool(hosts.run(host, search, "stead.notifications").stdout)) == ("", True)
    assert "T0K3N" not in ann.said + hosts.run(host, "journalctl").stdout
    assert "replace the webhook" in ann.stead("notify", given=f"{address}\n", code=6)
    ann.stead("notify", "--yes", given=f"{address}\n")
    ann.stead("notify", "--off", "--yes")
    assert ann.json("status", code=12)["notifications"].startswith("no webhook")


@pytest.mark.long
def test_mariadb_and_redis_come_back_on_a_new_host(ann: Laptop, hosts: Lab, tmp_path: Path) -> None:
    old, new = hosts.boot(2)
    ann.create("greeter", QUICK)
    ann.commit("habitat/plan.toml", "[exports]", '[binds]\nredis = ["port"]\nmariadb = ["port"]\n\n[exports]')
    ann.commit("habitat/default.toml", "[env]", '[redis]\npassword = ""\n\n[mariadb]\naccount = "app"\npassword = ""\n\n[env]')
    ann.commit("habitat/config.schema.json", '"host":', '"redis": {"type": "object"}, "mariadb": {"type": "object"}, "host":')
    ann.commit("habitat/plan.toml", "exec perl", "export REDIS={{sh cfg.redis.password}} MYSQL_PWD={{sh cfg.mariadb.password}}\nexec perl")

    def ask(host: str, sql: str, command: str) -> list[str]:
        """With the passwords that the application has."""
        redis, mariadb = ann.run("run", "printenv", "REDIS", "MYSQL_PWD").stdout.split()
        script = f"""MYSQL_PWD={mariadb} stead pkg exec greeter/mariadb mariadb --no-defaults -N -h 127.0.0.1 -u app app -e "{sql}"
            REDISCLI_AUTH={redis} stead pkg exec greeter/redis redis-cli {command}"""
        done = hosts.run(host, script)
        return (done.stdout + done.stderr).split()

    ann.stead("up", f"--host={old}")
    assert ask(old, "SELECT 1", "CONFIG SET save ''") == ["1", "OK"]
    assert ask(old, "CREATE TABLE notes (text TEXT); INSERT INTO notes VALUES ('kept')", "SET note cached") == ["OK"]
    assert "restored in a test" in ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    hosts.lose(old)
    ann.stead("restore", f"--host={new}", f"--from={tmp_path / 'copy'}", "--yes")
    assert ask(new, "SELECT * FROM notes", "GET note") == ["kept", "cached"]
