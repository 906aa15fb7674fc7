"""End-to-end tests of damaged backups.

A backup that passes its restore test must be restorable, and damage on a host must never spread to
a local copy of the backups.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.support.lab.backup_damage import CORRUPT_PACK, LARGEST_PACK
from tests.support.lab.backup_paths import locate_private_dir, name_key_file, name_repository
from tests.support.lab.databases import UPLOADS_DIR, create_stateful_project, query
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop
from tests.support.lab.notes import read_note, write_note
from tests.support.paths import PROJECT

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
PGDATA = "/hab/svc/greeter-postgresql/data/pgdata"
# pg_restore cannot build this index, because it runs with an empty search path. So does
# CREATE INDEX since PostgreSQL 17, so the function call loses its schema only afterwards.
UNLOADABLE_INDEX = """
CREATE FUNCTION shout(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT upper($1)';
CREATE FUNCTION sort_key(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT public.shout($1)';
CREATE INDEX unloadable ON logins (sort_key(name));
CREATE OR REPLACE FUNCTION sort_key(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT shout($1)';
"""


def extract_with_documented_commands(ann: Laptop) -> Path:
    """Run the manual's commands for the copy in ~/backups, and return the extracted directory."""
    page = (PROJECT / "docs/reference/backups.md").read_text()
    script = re.search(r"(?s)## Extract data without Stead.*?```sh\n(.*?)```", page)[1]
    (ann.home / ".local").mkdir()
    (ann.home / ".local/state").symlink_to(ann.env["XDG_STATE_HOME"])
    env = {"HOME": str(ann.home), "PATH": os.environ["PATH"]}
    script = script.replace("backups/shop", f"backups/{name_repository('postgresql')}")
    command = ["bash", "-ec", script.replace("shop", Path(name_key_file()).name)]
    subprocess.run(command, cwd=ann.home, env=env, check=True)
    return ann.home / f"extracted{locate_private_dir('postgresql')}"


def test_damage_is_reported_until_restore_test_passes_and_local_copy_stays_intact(
    ann: Laptop, lab: Lab, tmp_path: Path
) -> None:
    old_host, new_host = lab.boot(2)
    create_stateful_project(ann)
    ann.stead("up", f"--host={old_host}")
    copy = tmp_path / "copy"
    write_note(lab, old_host, "saved")
    lab.run_checked(old_host, f"head -c 2000000 /dev/urandom > {UPLOADS_DIR}/photo")
    ann.stead("backup", "--test", f"--copy-to={copy}")
    automatic_ids = {row["id"] for row in ann.json("backup", "--list")[:-1]}

    def list_manual(*options: str) -> list[dict[str, object]]:
        rows = ann.json("backup", "--list", *options)
        return [row for row in rows if row["id"] not in automatic_ids]

    # A corrupt pack (one of restic's data files) makes every backup fail until it is repaired.
    lab.run_checked(old_host, f"cp {LARGEST_PACK} /root/pack; {CORRUPT_PACK}")
    ann.stead("backup", "--test", code=Exit.SERVICE_FAILED)
    ann.stead("backup", code=Exit.SERVICE_FAILED)
    ann.stead("status", code=Exit.PROBLEM_FOUND)
    lab.run_checked(old_host, f"cp /root/pack {LARGEST_PACK}")
    # A corrupt SQLite file among the uploads does not fail the backup.
    upload = f"cat > {UPLOADS_DIR}/contacts.db; chown hab-greeter: {UPLOADS_DIR}/contacts.db"
    lab.run_checked(old_host, upload, b"SQLite format 3\0".ljust(4096, b"x"))
    ann.stead("backup")
    results = [row["test_passed"] for row in list_manual()]
    # The two backups in the middle were made while the pack was corrupt.
    assert results == [True, False, False, True]

    # A pack that is deleted on the host must remain in the local copy.
    lab.run_checked(old_host, f"rm {LARGEST_PACK}")
    ann.stead("backup", f"--copy-to={copy}", code=Exit.SERVICE_FAILED)
    ann.stead("status", code=Exit.PROBLEM_FOUND)
    lab.power_off(old_host)
    assert len(list_manual(f"--from={copy}")) == 5
    ann.stead("restore", f"--host={new_host}", f"--from={copy}", "--yes")
    assert read_note(lab, new_host) == "saved"
    ann.stead("backup")  # The corrupt upload still causes only a warning.

    # A deleted repository is reported, until a deployment starts a new one.
    lab.run_checked(new_host, "rm -r /var/backups/stead")
    ann.stead("backup", code=Exit.SERVICE_FAILED)
    ann.stead("up")
    ann.stead("status")
    assert ann.json("backup", "--list")


def test_postgresql_restore_keeps_tls_and_partial_restore_skips_broken_parts(
    ann: Laptop, lab: Lab
) -> None:
    (host,) = lab.boot(1)
    create_stateful_project(ann, "postgresql", has_files=False)
    ann.stead("up", f"--host={host}")

    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db -keyout key -out crt"
    subprocess.run(request.split(), cwd=ann.home, check=True, capture_output=True)
    for name in ("key", "crt"):
        path = f"{PGDATA}/server.{name}"
        script = f"umask 077; cat > {path}; chown --reference={PGDATA} {path}"
        lab.run_checked(host, script, (ann.home / name).read_bytes())
    # The column that is added to the parent table changes its position in the restored child.
    schema = """CREATE TABLE events (id int); CREATE TABLE logins (name text) INHERITS (events);
        INSERT INTO logins VALUES (1, 'a'); ALTER TABLE events ADD COLUMN tenant int DEFAULT 7;
        ALTER SYSTEM SET ssl = on;"""
    assert query(lab, host, schema) == ""
    ann.stead("backup", "--test", f"--copy-to={ann.home / 'backups'}")
    dumps = extract_with_documented_commands(ann) / "copies/servers/postgresql"
    index = json.loads((dumps / "databases.json").read_text()).index("app")
    assert (dumps / f"{index}.dump").read_bytes().startswith(b"PGDMP")
    ann.stead("restore", "--yes")
    assert query(lab, host, "SELECT name, tenant FROM logins; SHOW ssl").split() == ["a|7", "on"]

    # An unloadable index, a missing locale and a missing certificate allow only a partial restore.
    locale = "/usr/lib/locale/xx_XX.utf8"
    lab.run_checked(host, f"cp -r /usr/lib/locale/C.utf8 {locale}")
    statements = """CREATE DATABASE other LOCALE 'xx_XX.utf8' TEMPLATE template0;
        ALTER SYSTEM SET ssl_cert_file = '/missing.crt';"""
    assert query(lab, host, statements) == ""
    assert query(lab, host, UNLOADABLE_INDEX) == ""
    assert "its restore test failed" in ann.stead("backup", "--test", code=Exit.SERVICE_FAILED)
    lab.run_checked(host, f"rm -r {locale}")
    refusal = ann.stead("restore", "--yes", code=Exit.SERVICE_FAILED)
    assert "xx_XX.utf8" in refusal
    assert "unloadable is missing" in refusal
    ann.stead("restore", "--yes", "--partial")
    assert query(lab, host, "SELECT name FROM logins; SHOW ssl").split() == ["a", "off"]
    assert query(lab, host, "SELECT to_regclass('unloadable') IS NULL") == "t"
