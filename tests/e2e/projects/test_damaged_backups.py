"""A backup that Stead calls good restores, and damage on a host never spreads to a copy."""

from __future__ import annotations

import json
import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.support.lab.backup_damage import CORRUPT_PACK, LARGEST_PACK
from tests.support.lab.databases import DATA, create, query
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.lab.notes import read_note, write_note
from tests.support.paths import PROJECT

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
PGDATA = "/hab/svc/greeter-postgresql/data/pgdata"


def extract_as_the_manual_says(ann: Laptop) -> Path:
    """Run the manual's commands for the copy in ~/backups, and return the extracted directory."""
    page = (PROJECT / "docs/reference/backups.md").read_text()
    script = re.search(r"(?s)## Extract data without Stead.*?```sh\n(.*?)```", page)[1]
    (ann.home / ".local").mkdir()
    (ann.home / ".local/state").symlink_to(ann.env["XDG_STATE_HOME"])
    env = {"HOME": str(ann.home), "PATH": os.environ["PATH"]}
    command = ["bash", "-ec", script.replace("shop", "greeter")]
    subprocess.run(command, cwd=ann.home, env=env, check=True)
    return ann.home / "extracted/hab"


def test_damage_is_reported_until_a_test_passes_and_never_reaches_the_copy(
    ann: Laptop, hosts: Lab, tmp_path: Path
) -> None:
    old, new = hosts.boot(2)
    create(ann)
    ann.stead("up", f"--host={old}")
    copy = tmp_path / "copy"
    write_note(hosts, old, "saved")
    hosts.feed(old, f"head -c 2000000 /dev/urandom > {DATA}/photo", b"")
    ann.stead("backup", f"--copy-to={copy}")

    hosts.feed(old, f"cp {LARGEST_PACK} /root/pack; {CORRUPT_PACK}", b"")
    ann.stead("backup", "--test", code=11)
    ann.stead("backup", code=11)
    ann.stead("status", code=12)
    hosts.feed(old, f"cp /root/pack {LARGEST_PACK}", b"")
    upload = f"cat > {DATA}/contacts.db; chown hab-greeter: {DATA}/contacts.db"
    hosts.feed(old, upload, b"SQLite format 3\0".ljust(4096, b"x"))
    ann.stead("backup")
    results = [row["test_passed"] for row in ann.json("backup", "--list")]
    assert results == [True, False, False, True]

    hosts.feed(old, f"rm {LARGEST_PACK}", b"")
    ann.stead("backup", f"--copy-to={copy}", code=11)
    ann.stead("status", code=12)
    hosts.lose(old)
    assert len(ann.json("backup", "--list", f"--from={copy}")) == 5
    ann.stead("restore", f"--host={new}", f"--from={copy}", "--yes")
    assert read_note(hosts, new) == "saved"
    ann.stead("backup")  # The corrupt upload is still only a note.


def test_postgresql_restores_with_its_certificate_and_without_what_cannot_work(
    ann: Laptop, hosts: Lab
) -> None:
    first, second = hosts.boot(2)
    create(ann, "postgresql", has_files=False)
    ann.stead("up", *naming([first, second]))
    hosts.feed(second, "touch /hab/svc/greeter/data/jobs.sqlite3", b"")
    ann.stead("host", "remove", second, "--purge", "--yes", code=6)

    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db -keyout key -out crt"
    subprocess.run(request.split(), cwd=ann.home, check=True, capture_output=True)
    for name in ("key", "crt"):
        path = f"{PGDATA}/server.{name}"
        script = f"umask 077; cat > {path}; chown --reference={PGDATA} {path}"
        hosts.feed(first, script, (ann.home / name).read_bytes())
    schema = """CREATE TABLE events (id int); CREATE TABLE logins (name text) INHERITS (events);
        INSERT INTO logins VALUES (1, 'a'); ALTER TABLE events ADD COLUMN tenant int DEFAULT 7;
        ALTER SYSTEM SET ssl = on;"""
    assert query(hosts, first, schema) == ""
    ann.stead("backup", "--test", f"--copy-to={ann.home / 'backups'}")
    dumps = extract_as_the_manual_says(ann) / "projects/greeter/copies/servers/postgresql"
    index = json.loads((dumps / "databases.json").read_text()).index("app")
    assert (dumps / f"{index}.dump").read_bytes().startswith(b"PGDMP")
    ann.stead("restore", "--yes")
    assert query(hosts, first, "SELECT name, tenant FROM logins; SHOW ssl").split() == ["a|7", "on"]

    locale = "/usr/lib/locale/xx_XX.utf8"
    hosts.feed(first, f"cp -r /usr/lib/locale/C.utf8 {locale}", b"")
    statements = """CREATE DATABASE other LOCALE 'xx_XX.utf8' TEMPLATE template0;
        ALTER SYSTEM SET ssl_cert_file = '/missing.crt';"""
    assert query(hosts, first, statements) == ""
    ann.stead("backup", "--test", code=11)
    hosts.feed(first, f"rm -r {locale}", b"")
    assert "xx_XX.utf8" in ann.stead("restore", "--yes", code=11)
    ann.stead("restore", "--yes", "--partial")
    assert query(hosts, first, "SELECT name FROM logins; SHOW ssl").split() == ["a", "off"]
