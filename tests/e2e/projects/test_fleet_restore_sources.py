"""Production's backups reach a staging host over SSH, without production's access."""

from random import Random

import pytest

from tests.support.lab.lab import ACCESS_KEYS, BACKUP_KEY
from tests.support.lab.laptop import Exit
from tests.support.lab.small_fleet import create_repository, format_hosts

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]
INVOICE = "/hab/svc/web/data/invoice"


def test_a_deleted_file_is_restored_from_productions_bucket_to_staging(lab, ann):
    production, staging = lab.boot(2)
    create_repository(ann, production)
    ann.commit("fleet.toml", "\n[hosts]", f'backup-to = "{lab.create_bucket("shop")}"\n\n[hosts]')
    tables = (
        f'[environments.staging.fleet]\nbackup-to = ""\n'
        f"[environments.staging.hosts]\n{format_hosts(staging)}"
    )
    ann.commit("fleet.toml", new=tables)
    ann.env |= ACCESS_KEYS | BACKUP_KEY
    ann.run("apply", "--yes")
    for name in ACCESS_KEYS | BACKUP_KEY:
        del ann.env[name]
    ann.run("apply", "--env=staging", "--yes")
    # This file needs several pieces.
    text = Random(1).randbytes(500_000).hex()
    lab.run(production, f"cat >{INVOICE}", stdin=text)
    ann.run("backup")
    backup_id = ann.json("backup", "--list")[-1]["id"]
    lab.run(production, f"echo later >{INVOICE}")
    ann.run("backup")

    ann.run("restore", "--from-env=staging", "--yes", code=Exit.USAGE)
    ann.run("restore", "--env=staging", "--from-env=production", backup_id, "--yes")

    assert lab.run(staging, f"cat {INVOICE}").stdout == text
    assert lab.run(production, f"cat {INVOICE}").stdout == "later\n"
    copy = ann.home / "copy"
    ann.run("backup", "--env=staging", f"--copy-to={copy}")
    assert ann.json("backup", "--env=staging", "--list", f"--from={copy}")


def test_a_purged_host_leaves_a_backup_on_its_successor(lab, ann):
    old, new = lab.boot(2)
    create_repository(ann, old)
    ann.commit("fleet.toml", "[hosts]\n", f'[hosts]\n"{new}" = []\n')
    ann.run("apply", "--yes")
    lab.run(old, f"echo paid >{INVOICE}")
    ann.run("backup")
    ann.commit("fleet.toml", f'"{new}" = []\n', format_hosts(new))

    removal = ann.run("host", "remove", old, "--purge", "--yes")

    assert "--copy-to" in removal.stdout + removal.stderr
    lab.run(new, f"echo damaged >{INVOICE}")
    ann.run("restore", "--yes")
    assert lab.run(new, f"cat {INVOICE}").stdout == "paid\n"
