"""A project that Stead 0.5.0 has deployed converts itself at its first `stead up`."""

import json
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import count

import pytest

from supervisor.base import clock
from tests.support.lab.databases import (
    REDIS,
    UPLOADS_DIR,
    create_stateful_project,
    query,
    write_test_data,
)
from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT, kill_command, read_until
from tests.support.lab.image_project import create_project
from tests.support.lab.lab import BACKUP_KEY
from tests.support.lab.laptop import Exit, format_host_options
from tests.support.lab.old_release import OldLaptop
from tests.support.release_builds import build_released
from tests.support.released.releases import PREVIOUS
from tests.support.ring.operator_keys import write_key

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.cold, pytest.mark.timeout(1500)]
HASH_BACKUPS = "cd /var/backups/stead; find greeter greeter.log -type f | sort | xargs sha256sum"


@pytest.fixture
def old(ann, lab):
    """Return Ann's laptop before its upgrade."""
    return OldLaptop(lab, build_released(PREVIOUS), ann.home)


def read_pids(lab, host):
    rows = json.loads(lab.run(host, "stead svc status --json").stdout)
    return {row["service"]: row["pid"] for row in rows}


def list_ring_keys(lab, host):
    return lab.run(host, "ls /hab/cache/keys/*.sym.key").stdout


def list_history(laptop, *options):
    rows = laptop.json("releases", *options)
    return [(row["number"], row["command"], row["release"], row["commit"]) for row in rows]


@contextmanager
def writing_orders(run_sql):
    """Insert rows in the background, and yield the output of each statement."""
    outputs, stop = [], threading.Event()

    def write():
        for number in count(1):
            outputs.append(run_sql(f"INSERT INTO orders VALUES ('{number}')"))
            if stop.wait(1):
                return

    (thread := threading.Thread(target=write)).start()
    try:
        yield outputs
    finally:
        stop.set()
        thread.join()


def test_a_project_with_databases_and_uploads_converts_under_load(ann, old, lab):
    (host,) = lab.boot(1)
    create_stateful_project(old, "postgresql", "redis")
    old.commit("habitat/plan.toml", "data = [", "overlap = true\ndata = [")
    old.run("up", f"--host={host}")
    old.commit()
    old.run("set", "MOOD=calm")
    old.run("set", "MOOD=cheerful")
    lab.run_checked(host, f"cat > {UPLOADS_DIR}/note", b"first")
    query(lab, host, "SET ROLE app; CREATE TABLE orders (number int)")
    lab.run(host, REDIS, "SET note first")
    old.run("backup")
    backup_id = old.json("backup", "--list")[-1]["id"]
    query(lab, host, "INSERT INTO orders VALUES (0)")
    moment = clock.format_timestamp(clock.wall() + 1)
    time.sleep(2)
    lab.run_checked(host, f"cat > {UPLOADS_DIR}/note", b"second")
    lab.run(host, REDIS, "SET note second")
    ann.folder = old.folder
    ann.run("status", code=Exit.CONFLICT)
    history, pids = list_history(old), read_pids(lab, host)
    keys = (ann.home / "data/stead/backup-keys/greeter").read_text()

    with (
        lab.send_requests(host, DOMAIN, secure=False) as responses,
        writing_orders(partial(query, lab, host)) as outputs,
    ):
        ann.run("up", "--yes", code=Exit.CONFLICT)  # Only a restart would make this Redis durable.
        lab.run_checked(host, "stead config apply greeter-redis durable=false")
        ann.run("up")
    assert (set(responses), set(outputs)) == ({"second cheerful"}, {""})
    assert query(lab, host, "SELECT count(*) FROM orders") == str(len(outputs) + 1)
    converted = read_pids(lab, host)
    for server in ("greeter-postgresql", "greeter-redis"):
        assert converted[server] == pids[server]
    assert converted.keys().isdisjoint({"greeter-backup", "greeter-archiver"})
    assert query(lab, host, "SELECT count(*) FROM pg_replication_slots WHERE NOT active") == "0"
    assert {path.read_text() for path in ann.home.glob("data/stead/backup-keys/*")} == {keys}
    assert list_history(ann)[-len(history) :] == history
    ann.run("status")
    ann.run("up")
    assert read_pids(lab, host) == converted

    assert old.run("set", "MOOD=old", code=None).returncode
    assert old.run("up", "--yes", code=None).returncode
    ann.run("rollback", "2")
    assert lab.get(host, DOMAIN, secure=False) == "second calm"

    earlier_backups = lab.run(host, HASH_BACKUPS).stdout
    ann.run("restore", f"--at={moment}", "--yes")
    assert query(lab, host, "TABLE orders") == "0"
    ann.run("restore", backup_id, "--yes")
    assert lab.get(host, DOMAIN, secure=False) == "first cheerful"
    assert query(lab, host, "SELECT count(*) FROM orders") == "0"
    assert lab.run(host, REDIS, "GET note").stdout == "first\n"
    assert lab.run(host, HASH_BACKUPS).stdout == earlier_backups


def test_two_environments_on_shared_hosts_convert_one_at_a_time(ann, old, lab):
    hosts, staging_domain = lab.boot(2), f"staging.{DOMAIN}"
    for domain in (DOMAIN, staging_domain):
        lab.point_dns(domain, *hosts)
    old.create("greeter", f'{FAST_ROLLOUT}database = "postgresql"\n')
    old.run("up", *format_host_options(hosts), f"--domain={DOMAIN}")
    old.run("up", "--env=staging", *format_host_options(hosts), f"--domain={staging_domain}")
    old.commit()
    old.run("database", "shell", "--", "--command=CREATE TABLE orders AS SELECT 'tea' AS item")
    ann.folder = old.folder
    pids = read_pids(lab, hosts[0])
    url = old.run("run", "printenv", "DATABASE_URL").stdout.strip()

    def run_sql(statement):
        """Open a new connection from the other host, through the server's firewall."""
        script = f"PGCONNECT_TIMEOUT=10 stead pkg exec greeter/postgresql psql -XqAt '{url}'"
        result = lab.run(hosts[1], script, statement)
        return result.stdout + result.stderr

    with (
        lab.send_requests(hosts[1], DOMAIN) as responses,
        lab.send_requests(hosts[0], staging_domain) as staging_responses,
        writing_orders(run_sql) as outputs,
    ):
        ann.run("up", "--env=staging", "--yes")
        assert read_pids(lab, hosts[0])["greeter"] == pids["greeter"]
        old.run("up", code=Exit.CONFLICT)  # The hosts of production are upgraded too.
        assert read_pids(lab, hosts[0])["greeter"] == pids["greeter"]
        ann.run("up", "--yes")
    assert set(responses) == set(staging_responses) == {"one fine"}
    converted = read_pids(lab, hosts[0])
    for server in ("greeter-postgresql", "greeter-staging-postgresql"):
        assert converted[server] == pids[server]
    for host in hosts:
        assert not [name for name in read_pids(lab, host) if name.endswith(("backup", "archiver"))]
    assert set(outputs) == {""}
    assert run_sql("SELECT count(*) FROM orders") == f"{len(outputs) + 1}\n"
    new_url = ann.run("run", "printenv", "DATABASE_URL").stdout
    assert new_url.partition("@")[0] == url.partition("@")[0]  # The login is the same.
    ann.run("rollback", "1")
    ann.run("status")
    ann.run("status", "--env=staging")


def test_a_killed_conversion_resumes_and_the_project_then_grows_into_a_fleet(ann, old, lab):
    (host,) = lab.boot(1)
    create_stateful_project(old, "postgresql")
    old.commit("habitat/plan.toml", "data = [", "overlap = true\ndata = [")
    old.run("up", f"--host={host}")
    old.commit()
    old.run("set", "API_TOKEN", stdin="hunter2\n")
    write_test_data(lab, host, "first")
    ann.folder = old.folder
    server_pid = read_pids(lab, host)["greeter-postgresql"]

    with lab.send_requests(host, DOMAIN, secure=False) as responses:
        for text in ("converting greeter", "published revision", "stop the earlier backups"):
            read_until(process := ann.start("up", "--yes"), text)
            kill_command(process)
            assert "greeter-backup" in read_pids(lab, host)
        ann.run("up")
        assert "greeter-backup" not in read_pids(lab, host)
        ann.run("status")

        ann.run("fleet", "init")
        ann.commit()
        ann.run("apply", "--yes", code=Exit.USAGE)  # The fleet needs its own backup key.
        ann.env |= BACKUP_KEY
        application_pid = read_pids(lab, host)["greeter"]
        ann.run("apply", "--yes")
    assert set(responses) == {"first fine"}
    pids = read_pids(lab, host)
    assert (pids["greeter"], pids["greeter-postgresql"]) == (application_pid, server_pid)
    ann.run("status")
    ann.run("apply", "--dry-run")
    ann.run("up", code=Exit.CONFLICT)
    token = ann.run("run", "--env=fleet.toml", "greeter", "printenv", "API_TOKEN")
    assert token.stdout == "hunter2\n"


def test_a_stopped_project_converts_and_its_backup_restores_on_a_new_host(ann, old, lab):
    host, spare = lab.boot(2)
    create_stateful_project(old, "postgresql")
    old.run("up", f"--host={host}")
    old.commit()
    old.run("set", "MOOD=calm")
    write_test_data(lab, host, "first")
    old.run("backup", f"--copy-to={ann.home / 'copy'}")
    write_test_data(lab, host, "second")
    old.run("down", "--yes")
    ann.folder = old.folder

    ann.run("up", "--yes")
    assert lab.get(host, DOMAIN, secure=False) == "second calm"
    assert query(lab, host, "TABLE notes").split() == ["first", "second"]

    lab.power_off(host)
    ann.run("restore", f"--host={spare}", f"--from={ann.home / 'copy'}", "--yes")
    assert lab.get(spare, DOMAIN, secure=False) == "first calm"
    assert query(lab, spare, "TABLE notes") == "first"


def test_a_project_whose_data_host_is_lost_before_its_conversion_is_restored(ann, old, lab):
    host, survivor = lab.boot(2)
    create_stateful_project(old, "postgresql", has_files=False)
    old.run("up", *format_host_options([host, survivor]))
    old.commit()
    query(lab, host, "SET ROLE app; CREATE TABLE orders AS SELECT 'tea' AS item")
    old.run("backup")
    lab.power_off(host)
    ann.folder, ring_keys = old.folder, list_ring_keys(lab, survivor)

    ann.run("up", f"--host={survivor}", "--yes", code=Exit.UNAVAILABLE)
    assert "greeter-postgresql" not in read_pids(lab, survivor)
    ann.run("restore", f"--host={survivor}", "--yes")
    assert query(lab, survivor, "TABLE orders") == "tea"
    assert "greeter-archiver" not in read_pids(lab, survivor)
    assert list_ring_keys(lab, survivor) != ring_keys  # The lost host cannot return.
    ann.run("status")

    lab.power_on(host)
    assert host in ann.stead("status", code=Exit.PROBLEM_FOUND)
    ann.run("up", "--yes")
    assert lab.run(host, "systemctl is-active stead").stdout == "inactive\n"
    ann.run("status")


def test_a_locked_project_from_an_image_converts_and_keeps_its_password(ann, old, lab, tmp_path):
    public_key = write_key(tmp_path / "keys", "ann")
    for laptop in (ann, old):
        laptop.env["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/ann")
    (host,) = lab.boot(1, with_disk=True)
    create_project(old, f'operators = ["{public_key}"]\npassword = true\n')
    old.commit("stead.toml", lab.authority.directory, "none")
    lab.point_dns(DOMAIN, host)
    old.run("up", "--image=image.tar", f"--host={host}", f"--domain={DOMAIN}")
    old.commit()
    password = old.json("password")["password"]
    ann.folder = old.folder

    def read_status(password):
        options = ["-s", "--noproxy", "*", "-o/dev/null", "-w%{http_code}", f"-uany:{password}"]
        argv = [*lab.nsenter, "curl", *options, f"-HHost: {DOMAIN}", f"http://{lab.address(host)}/"]
        return subprocess.run(argv, capture_output=True, text=True, check=False).stdout

    statuses, process = set(), ann.start("up", "--yes")
    with ThreadPoolExecutor() as pool:
        output = pool.submit(process.communicate)
        while not output.done():
            statuses.add((read_status("wrong"), read_status(password)))
            time.sleep(0.2)
    assert process.returncode == 0, output.result()[0]
    assert statuses == {("401", "200")}
    lock = json.loads(lab.run(host, "stead ring operators --json").stdout)
    assert (lock["locked"], lock["unpermitted"]) == (True, [])
    ann.run("set", "MOOD=calm")
    ann.run("status")
