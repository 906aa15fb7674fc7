"""A fleet with data on real supervisors: PostgreSQL, Redis and a service that stores uploads.

All hosts see the same directory as their backup location. The clients number their writes.
"""

import copy
import json
import os
import subprocess
import sys
import threading
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from http.client import HTTPException
from itertools import count, pairwise
from pathlib import Path
from unittest.mock import patch

import psycopg

from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from hart.toml import dumps
from supervisor.base import clock
from tests.support.builder.workshop import Workshop
from tests.support.fleet.demo_stages import stead
from tests.support.fleet.namespaces import network
from tests.support.network_isolation import entered, loopback_only
from tests.support.plans.cluster import RING_KEY
from tests.support.plans.cluster_clients import request
from tests.support.plans.packages import build_archives, build_plan, install_archives
from tests.support.plans.three_tier import DEPOT_PORT, OUTSIDE, ThreeTiers
from tests.support.supervisor.real_supervisor import STEAD

HOST_COUNT = 9  # One of them has the depot and the clients.
UPLOADS_PORT = 8070
PASSWORD = "first"
BACKUP_KEY = "5" * 64
UPLOADS_PLAN = f"""
[package]
name = "uploads"
version = "1.0.0"

[steps]
install = 'cp "$plan_dir/serve.py" "$out"'

[service]
run = "{sys.executable} {{{{sh pkg.path}}}}/serve.py {{{{sh pkg.svc_data_path}}}}"

[service.ready]
tcp = "127.0.0.1:{UPLOADS_PORT}"
"""
UPLOADS_PROGRAM = f"""
import http.server, os, sys

class Handler(http.server.SimpleHTTPRequestHandler):
    def do_PUT(self):
        with open(self.path.strip("/"), "w") as file:
            file.write(self.path)
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_): ...

os.chdir(sys.argv[1])
assert not os.path.exists("unreadable")
http.server.HTTPServer(("", {UPLOADS_PORT}), Handler).serve_forever()
"""
SERVICES = {
    "postgresql": {"ident": "acme/postgresql", "roles": ["db"]},
    "redis": {"ident": "acme/redis", "roles": ["files"]},
    "uploads": {"ident": "acme/uploads", "roles": ["files"]},
}
WRITE_ERRORS = (OSError, HTTPException, psycopg.Error)


def build_uploads():
    def build(workshop):
        directory = workshop.base / "plan"
        directory.mkdir()
        (directory / "plan.toml").write_text(UPLOADS_PLAN)
        (directory / "serve.py").write_text(UPLOADS_PROGRAM)
        return workshop.build(directory).ident

    return build_archives("uploads", build, recipe=UPLOADS_PLAN + UPLOADS_PROGRAM)


class DataFleet(ThreeTiers):
    """The fleet. `acknowledged` has the time of each successful write, by client and number."""

    ring_key, password = RING_KEY, PASSWORD

    def __init__(self, base, stack, services, releases):
        self.base, self.stack, self.name = base, stack, services[0]
        self.keys = Workshop(base).keys
        self.releases = releases or {
            name: build_uploads() if name == "uploads" else build_plan(name) for name in services
        }
        self.provide_restic()
        stack.enter_context(loopback_only())
        self.network = stack.enter_context(network(HOST_COUNT))
        self.outside = Path("/run/netns", self.network.space(OUTSIDE))
        self.hosts, self.writers, self.peers = {}, [], []
        self.numbers, self.is_over = count(), threading.Event()
        self.acknowledged = {"postgresql": {}, "uploads": {}}
        self.variables = {"STEAD_BACKUP_KEY": BACKUP_KEY, "STEAD_SECRET_ADMIN": PASSWORD}
        self.file = {
            "fleet": {
                "name": RING_KEY.key.name,
                "depot": f"http://{self.network.address(OUTSIDE)}:{DEPOT_PORT}",
                "origin_keys": [str(path) for path in self.keys.path.glob("*.pub")],
                "backup-to": str(base / "backups"),
            },
            "hosts": {},
            "service": {name: dict(SERVICES[name]) for name in services},
            "config": {},
            "secret": {},
        }
        if "postgresql" in services:
            self.file["config"]["postgresql.default"] = {"listen": "*"}
            self.file["secret"]["admin"] = {"keys": ["postgresql.default:superuser_password"]}
        self.start_depot()
        for name in services:
            self.publish(name)

    def provide_restic(self):
        """Put the restic of PostgreSQL's package on PATH, in place of the host bundle's."""
        root, directory = Root(self.base / "tools"), self.base / "bin"
        package = install_archives(build_plan("postgresql"), root, self.keys)
        (ident,) = (item for item in package.metadata.tdeps if "restic" in item.name)
        directory.mkdir()
        (directory / "restic").symlink_to(InstalledTree(root).get(ident).path / "bin/restic")
        self.stack.enter_context(patch.dict(os.environ, PATH=f"{directory}:{os.environ['PATH']}"))

    def replicate(self):
        self.file["service"]["postgresql"]["topology"] = "leader"
        keys = ["postgresql.default:replication_password"]
        self.file["secret"]["replication"] = {"keys": keys, "generate": True}

    @contextmanager
    def start_staging(self):
        """Yield a second ring with the same services, but with its own password and backup key."""
        staging = copy.copy(self)
        staging.ring_key, staging.password = generate_ring_key("staging", "20260101000000"), "other"
        staging.hosts, staging.file = {}, copy.deepcopy(self.file) | {"hosts": {}}
        staging.file["fleet"]["name"] = "staging"
        staging.variables = {
            "STEAD_BACKUP_KEY": f"{BACKUP_KEY} {'7' * 64}",
            "STEAD_SECRET_ADMIN": staging.password,
        }
        try:
            yield staging
        finally:
            for number in list(staging.hosts):
                staging.crash(number)

    def restore_from(self, source, *options, code=0, on=None):
        """Restore from another ring, which the command takes for one on its own machine."""
        path, link = self.base / "environments.toml", self.base / ".stead/prod/root"
        settings = {
            key: source.file["fleet"][key]
            for key in ("name", "backup-to")
            if key in source.file["fleet"]
        }
        services = {
            name: {"ident": service["ident"], "roles": ["all"]}
            for name, service in source.file["service"].items()
        }
        live = {"fleet": settings, "hosts": {"localhost": ["all"]}, "service": services}
        path.write_text(
            dumps(
                {
                    "fleet": {"name": "staging"},
                    "hosts": self.file["hosts"],
                    "environments": {"live": live},
                }
            )
        )
        link.parent.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(source.root(min(source.hosts, default=0)).path)
        selectors = (f"--env={path}", "--from-env=live")
        return self.command("restore", *selectors, *options, "--yes", code=code, on=on)

    def list_backups(self, on=None):
        """Return the rows of all backups. Asking the other hosts for theirs needs a token."""
        options = (f"--name=list{next(self.numbers)}", "--role=administer")
        token = self.command("sup", "token", "create", *options, on=on).out.strip()
        environ = self.list_variables(on) | {"STEAD_SUP_TOKEN": token}
        run = partial(stead, "fleet", "backup", "--list", "--json", env=environ, timeout=1200)
        self.until("all hosts accept the token", lambda: run().code == 0)
        return json.loads(run().out)

    def list_peers(self, number):
        return list(self.hosts)

    def add_host(self, number, *roles):
        KeyCache(self.root(number).keys).store(self.ring_key)
        self.file["hosts"][f"h{number}"] = list(roles)
        self.boot(number, f"--ring={self.ring_key.key.name}")
        self.until_all("see each other", self.sees_all_hosts)

    def lose(self, *numbers):
        """Kill hosts, and remove them from the file."""
        for number in numbers:
            self.crash(number)
            del self.file["hosts"][f"h{number}"]
        self.until_all("have given up on them", self.has_no_suspects)

    def has_no_suspects(self, number):
        counts = self.hosts[number].send_command("ring status")["counts"]
        return (counts["alive"], counts["suspect"]) == (len(self.hosts), 0)

    def list_variables(self, number):
        root = self.root(min(self.hosts) if number is None else number)
        state_dir = self.base / "state"
        return {**self.variables, "STEAD_ROOT": str(root.path), "XDG_STATE_HOME": str(state_dir)}

    def start_command(self, *arguments):
        print(f"$ stead {' '.join(arguments)} &", flush=True)
        environ = os.environ | self.list_variables(None)
        return subprocess.Popen([*STEAD, *arguments], env=environ, stdin=subprocess.DEVNULL)

    def command(self, *arguments, code=0, on=None):
        result = stead(*arguments, env=self.list_variables(on), timeout=1200)
        print(f"$ stead {' '.join(arguments)}\n{result.out}{result.err}", flush=True)
        assert result.code == code, f"{result}\n{self.describe()}"
        return result

    def write_file(self):
        path = self.base / "fleet.toml"
        path.write_text(dumps({name: table for name, table in self.file.items() if table}))
        return str(path)

    def apply(self, *options, code=0, on=None):
        return self.command("apply", self.write_file(), "--yes", *options, code=code, on=on)

    def read_data_status(self, service):
        return next(row for row in self.ask("fleet status")["data"] if row["service"] == service)

    def await_data(self, service):
        def has_data():
            rows = self.ask("fleet status")["data"]  # A service without data may have no row.
            return any(row["service"] == service and row["has_data"] for row in rows)

        self.until(f"{service} has data", has_data)

    def await_backup(self, service):
        """Wait for a tested backup of the service's current data."""
        self.await_data(service)
        self.until(f"{service} is backed up", lambda: self.read_data_status(service)["tested"])

    def await_log(self):
        """Wait until PostgreSQL's present state can be restored from the log."""
        now = clock.wall()

        def is_covered():
            catalog = self.hosts[self.find_leader()].send_command(
                "data backups", service="postgresql"
            )
            return any(until >= now for _, until in catalog["log_ranges"])

        self.until("the log is archived", is_covered)

    def query(self, statement, *, on=None, autocommit=False):
        """Run a statement on the primary, or on one host."""
        hosts = ",".join(map(self.network.address, list(self.hosts) if on is None else [on]))
        target = "read-write" if on is None else "any"
        url = (
            f"postgresql://postgres:{self.password}@{hosts}/postgres?target_session_attrs={target}"
        )
        with entered(self.outside), psycopg.connect(url, connect_timeout=2) as connection:
            connection.autocommit = autocommit
            cursor = connection.execute(statement)
            return [row[0] for row in cursor] if cursor.description else []

    def upload(self, number):
        for host in list(self.hosts):
            with entered(self.outside), suppress(ConnectionRefusedError):
                address = f"{self.network.address(host)}:{UPLOADS_PORT}"
                return request(address, "PUT", f"/{number}", None)
        raise ConnectionRefusedError

    def list_uploads(self, number, service="uploads"):
        paths = (self.root(number).service(service) / "data").iterdir()
        return {int(path.name) for path in paths if path.name.isdigit()}

    def list_rows(self, *, on=None):
        return set(self.query("SELECT number FROM numbers", on=on))

    def has_all_rows(self, number):
        return self.acknowledged["postgresql"].keys() <= self.list_rows(on=number)

    @contextmanager
    def writing(self, *clients):
        """Write without a pause during the block."""
        stop = threading.Event()
        actions = {
            "postgresql": lambda number: self.query(f"INSERT INTO numbers VALUES ({number})"),
            "uploads": self.upload,
        }
        if "postgresql" in clients:
            self.query("CREATE TABLE IF NOT EXISTS numbers (number int)")

        def write(client):
            while not stop.wait(0.1):
                with suppress(*WRITE_ERRORS):
                    actions[client](number := next(self.numbers))
                    self.acknowledged[client][number] = clock.wall()

        threads = [threading.Thread(target=write, args=(client,)) for client in clients]
        for thread in threads:
            thread.start()
        try:
            self.await_writes(*clients)
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()

    def await_writes(self, *clients):
        for client in clients:
            writes = self.acknowledged[client]
            target = len(writes) + 5
            self.until(f"{client} has writes", lambda: len(writes) >= target)  # noqa: B023

    def measure_pause(self, client):
        times = sorted(self.acknowledged[client].values())
        return max(later - earlier for earlier, later in pairwise(times))


@contextmanager
def start_data_fleet(base, *services, releases=None):
    with ExitStack() as stack:
        fleet = DataFleet(base, stack, services, releases)
        try:
            yield fleet
        finally:
            for number in list(fleet.hosts):
                fleet.crash(number)
