"""A fleet does on real hosts what a project does, and continues a project without a loss."""

import sqlite3
import subprocess
from contextlib import closing

import pytest

from tests.support.lab.image_project import create_project
from tests.support.lab.lab import BACKUP_KEY
from tests.support.lab.laptop import Exit
from tests.support.packages.oci_archive import file

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1500)]
DOMAIN = "greeter.test"
SITE = f'healthy-for = "1s"\ndomains = ["{DOMAIN}"]\npassword = true\n'
HASH_BACKUPS = "find /var/backups/stead/greeter.project -type f | sort | xargs cat | sha256sum"


def read_status(lab, host, password=""):
    options = ["-s", "--noproxy", "*", "-o/dev/null", "-w%{http_code}", f"-uany:{password}"]
    argv = [*lab.nsenter, "curl", *options, f"-HHost: {DOMAIN}", f"http://{lab.address(host)}/"]
    return subprocess.run(argv, capture_output=True, text=True, check=False).stdout


def write_fleet(ann, host, keys):
    (ann.folder / "stead.toml").unlink()
    (ann.folder / "fleet.toml").write_text(
        f'[fleet]\nname = "greeter"\n[hosts]\n"{host}" = ["web"]\n[service.greeter]\nplan = "."\n'
        f'roles = ["web"]\npublish = []\nupdate.min_healthy_time = "1s"\n{keys}'
    )
    ann.commit()


def test_a_converted_project_keeps_its_password_and_its_old_backups(lab, ann):
    host, spare = lab.boot(2)
    lab.point_dns(DOMAIN, host)
    ann.create("greeter", f'{SITE}database = "postgresql"\n')
    ann.commit("stead.toml", lab.authority.directory, "none")
    ann.run("up", f"--host={host}", "--yes")
    password = ann.json("password")["password"]
    ann.run("database", "shell", "--", "--command=CREATE TABLE orders AS SELECT 'first' AS item")
    ann.run("backup")
    ann.commit()

    server_pid = lab.run(host, "pgrep -ox postgres").stdout
    ann.run("fleet", "init")
    ann.commit()
    ann.run("apply", "--yes", code=Exit.USAGE)  # The log archive needs the fleet's backup key.
    ann.env |= BACKUP_KEY
    ann.run("apply", "--yes")
    assert (read_status(lab, host), read_status(lab, host, password)) == ("401", "200")
    assert lab.run(host, "pgrep -ox postgres").stdout == server_pid
    services = lab.run(host, "stead svc status").stdout
    assert "greeter-backup" not in services
    assert "greeter-archiver" not in services

    old_backups = lab.run(host, HASH_BACKUPS).stdout
    assert all(row["tested"] for row in ann.json("backup")["services"] if row["has_data"])
    ann.run("maintenance", "on", "--env=fleet.toml")
    assert read_status(lab, host, password) == "503"
    ann.run("maintenance", "off")
    new_password = ann.json("password", "--env=fleet.toml")["password"]
    assert (read_status(lab, host, password), read_status(lab, host, new_password)) == (
        "401",
        "200",
    )
    ann.run("status")
    ann.run("apply", "--dry-run")
    assert ann.json("backup", "--list")
    assert lab.run(host, HASH_BACKUPS).stdout == old_backups

    copy = ann.home / "copy"
    subprocess.run(["cp", "-r", lab.get_root(host) / "var/backups/stead", copy], check=True)
    lab.power_off(host)
    lab.point_dns(DOMAIN, spare)
    del ann.env["STEAD_BACKUP_KEY"]
    ann.run("restore", f"--host={spare}", f"--from={copy}", "--yes")
    assert "first" in ann.run("database", "shell", "--", "--command=TABLE orders").stdout


def test_an_image_gets_its_plan_and_its_volumes_and_must_use_its_database(lab, ann):
    (host,) = lab.boot(1, with_disk=True)
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE orders (item)")
        template = file("app/empty", database.serialize())
    create_project(ann, "", template, Env=["SETUP=[ -e /data/orders ] || cat empty >/data/orders"])
    ann.run("plan", "init", "--image=image.tar")
    write_fleet(ann, host, "")
    ann.run("apply", "--yes")
    assert '"/data"' in (ann.folder / "habitat/plan.toml").read_text()
    assert lab.run(host, "test -s /hab/svc/greeter/data/data/orders").returncode == 0

    ann.commit("habitat/plan.toml", "\n[image]", '\n[binds]\npostgresql = ["port"]\n[image]')
    server = '[service.postgresql]\nplan = "postgresql"\nroles = ["web"]\n'
    binds = 'binds = ["postgresql:postgresql.default"]\n'
    ann.commit("fleet.toml", "publish = []\n", f"publish = []\n{binds}")
    ann.commit(
        "fleet.toml", "[hosts]\n", f'{server}[config."postgresql.default"]\nlisten = "*"\n[hosts]\n'
    )
    assert "data/orders" in ann.run("apply", "--yes", code=Exit.SERVICE_FAILED).stderr


def test_a_missing_plan_is_generated_and_only_an_outdated_runtime_is_rebuilt(lab, ann):
    def read_release():
        return lab.run(host, "stead svc status greeter --json | grep '\"release\"'").stdout

    (host,) = lab.boot(1)
    ann.create("greeter")
    ann.git("rm", "-r", "habitat", "server.pl")
    (ann.folder / "Procfile").write_text("web: python -m http.server $PORT\n")
    (ann.folder / "requirements.txt").touch()
    (ann.folder / ".python-version").write_text("3.12\n")
    write_fleet(ann, host, "")
    ann.run("apply", "--dry-run", code=Exit.PROBLEM_FOUND)
    assert not (ann.folder / "habitat").exists()
    ann.run("apply", "--yes")
    ann.commit()
    first = read_release()
    ann.run("apply", "--refresh", "--yes")
    assert read_release() == first != ""

    # Pretend that the runtime was built with an older OpenSSL.
    contents = "/hab/pkgs/greeter/conda-python/*/*/CONDA_PACKAGES"
    lab.run_checked(host, f"sed -i 's,/openssl-,&0.,' {contents}")
    ann.run("apply", "--refresh", "--yes")
    assert read_release() != first
