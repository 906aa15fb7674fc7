"""A fleet on SSH hosts is rebuilt from its backups, and its PostgreSQL is upgraded."""

import subprocess
from pathlib import Path

import pytest

from hart.toml import dumps
from tests.support.lab.fleet_tutorial import list_hosts
from tests.support.lab.lab import ACCESS_KEYS, BACKUP_KEY
from tests.support.lab.laptop import Exit
from tests.support.lab.two_sites import NOTES, SHOP, create_repository, writing
from tests.support.released.fleet_data import DATA_ARCHIVES, FILES, SETTINGS, extract_with_marks
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2400)]
CERTIFICATE = f"/hab/svc/web-server/data/certificates/{SHOP}/fullchain.pem"
PSQL = (
    "cd /; runuser -u hab-postgresql -- stead pkg exec shop/postgresql "
    "psql -h /hab/svc/postgresql/data/pgdata -U postgres -Atc"
)


def list_releases(ann):
    return {row["group"]: row["releases"] for row in ann.json("fleet", "status")["groups"]}


def run_sql(lab, host, statement):
    return lab.run(host, f"{PSQL} '{statement}'").stdout.strip()


def test_the_repository_and_the_backup_key_rebuild_a_fleet_on_new_hosts(lab, ann):
    first, second = hosts = lab.boot(2)
    create_repository(ann, hosts)
    ann.commit(
        "fleet.toml", "\n[hosts]", f'backup-to = "{lab.create_bucket("backups")}"\n\n[hosts]'
    )
    ann.run("apply", code=Exit.USAGE)  # Nobody would have a key that is generated now.
    assert lab.run(first, "test -e /hab").returncode == 1
    ann.env |= ACCESS_KEYS | BACKUP_KEY
    ann.run("apply")
    ann.run("backup", "--test")
    ann.run("backup", "--list")
    ann.commit()
    releases, certificate = list_releases(ann), lab.run(first, f"cat {CERTIFICATE}").stdout
    assert lab.run(second, "test -e /hab/service-data/redis").returncode == 1
    with writing(lab, second) as (stored, _):
        until("orders are stored", lambda: len(stored) > 20)
        ann.run("restore", "--service=postgresql", "--at=latest", "--yes")
        stored_count = len(stored)
        until("orders are stored again", lambda: len(stored) > stored_count + 100)
        saved = set(stored[stored_count:])
        ann.run("backup")
        lab.power_off()

    bob = ann.clone("bob")
    bob.env |= ACCESS_KEYS
    third, fourth = new_hosts = lab.boot(2)
    list_hosts(bob, {third: ["web", "db", "cache"], fourth: ["web", "db"]})
    for domain in (SHOP, NOTES):
        lab.point_dns(domain, *new_hosts)
    bob.run("apply", "--yes", code=Exit.USAGE)
    bob.env["STEAD_BACKUP_KEY"] = "6" * 64
    bob.run("apply", "--yes", code=Exit.DENIED)
    bob.env |= BACKUP_KEY

    steps = bob.json("apply", "--yes")["steps"]

    assert "build" not in {step["act"] for step in steps}
    assert list_releases(bob) == releases
    for host in new_hosts:
        assert saved <= set(lab.get(host, SHOP).split())
        assert lab.run(host, f"cat {CERTIFICATE}").stdout == certificate
    bob.run("backup", "--test")
    bob.run("status")
    bob.run("apply", "--dry-run")


@pytest.mark.parametrize("archive", DATA_ARCHIVES, ids=lambda path: path.stem)
def test_the_recorded_backups_of_a_release_rebuild_its_fleet(lab, ann, archive):
    (host,) = lab.boot(1)
    ann.home.mkdir(parents=True, exist_ok=True)
    extract_with_marks(archive, ann.home)
    url, bucket = lab.create_bucket("backups"), ann.home / "bucket"
    for path in filter(Path.is_file, bucket.rglob("*")):
        upload = ("curl", "-sf", "--noproxy", "*", "-T", path, f"{url}/{path.relative_to(bucket)}")
        subprocess.run([*lab.nsenter, *upload], check=True)
    ann.enter_lab_network().folder = ann.home / "repository"
    ann.env |= {**ACCESS_KEYS, "STEAD_BACKUP_KEY": (ann.home / "backup.key").read_text()}
    ann.git("init", "--quiet")
    list_hosts(ann, {host: ["web"]})

    ann.run("apply", "--yes")

    assert lab.run(host, "cat /hab/svc/uploads/var/settings").stdout == SETTINGS
    for name, text in FILES.items():
        assert lab.run(host, f"cat /hab/svc/uploads/data/{name}").stdout == text


def test_postgresql_is_upgraded_with_its_standby_or_else_continues(lab, ann):
    hosts = lab.boot(2)
    ann.folder = ann.home / "shop"
    ann.folder.mkdir(parents=True)
    ann.git("init", "--quiet")

    def apply(plan, *options, code=0):
        service = {"plan": plan, "roles": ["db"], "topology": "leader"}
        roles = {host: ["db"] for host in hosts}
        file = {"fleet": {"name": "shop"}, "hosts": roles, "service": {"postgresql": service}}
        (ann.folder / "fleet.toml").write_text(dumps(file))
        ann.run("apply", "--yes", *options, code=code)

    def run_on_primary(statement):
        def find_primaries():
            return [
                host for host in hosts if run_sql(lab, host, "SELECT pg_is_in_recovery()") == "f"
            ]

        (primary,) = until("there is a primary", find_primaries, interval_s=1)
        return run_sql(lab, primary, statement)

    apply("postgresql@17")
    run_on_primary("CREATE TABLE numbers AS SELECT generate_series(1, 1000)")
    run_on_primary("CREATE DATABASE closed ALLOW_CONNECTIONS false")  # This cannot be dumped.
    apply("postgresql@18", code=Exit.SERVICE_FAILED)
    assert run_on_primary("SHOW server_version").startswith("17.")
    run_on_primary("DROP DATABASE closed")

    apply("postgresql@18", "--retry")

    for host in hosts:
        assert run_sql(lab, host, "SHOW server_version").startswith("18.")
        assert run_sql(lab, host, "SELECT count(*) FROM numbers") == "1000"
    apply("postgresql", "--dry-run")
    apply("postgresql@17", code=Exit.CONFLICT)
