"""The system of examples/three-tier on real supervisors, with clients that number their writes.

Each host also runs a second API and proxy, which connect to `bind.database.leader` alone. The depot
and the clients have a host of their own.
"""

import json
import re
import shutil
import subprocess
import threading
import time
import tomllib
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from http.client import HTTPException
from itertools import count, groupby
from pathlib import Path

import psycopg

from hart.keys.cache import KeyCache
from hart.toml import dumps
from supervisor.base import clock
from tests.support.builder.workshop import Workshop
from tests.support.fleet.namespaces import network
from tests.support.network_isolation import entered, loopback_only
from tests.support.paths import PROJECT
from tests.support.plans.cluster import RING_KEY, Lab
from tests.support.plans.cluster_clients import request
from tests.support.plans.packages import build_archives, build_plan
from tests.support.supervisor.real_supervisor import STEAD

EXAMPLE = PROJECT / "examples/three-tier"
DATABASE = "postgresql.default"
API_GROUPS = ("api.default", "direct.default")
PROXY_PORTS = {"members": 8080, "leader": 8090}
OUTSIDE = 4  # The number of the host with the depot and the clients.
DEPOT_PORT = 9636
WRITE_INTERVAL_S = 0.1
DIRECT_TIERS = """
[service.direct]
ident = "acme/api"
roles = ["web"]
update_strategy = "rolling"
binds = ["database:postgresql.default"]

[service.direct-proxy]
ident = "acme/nginx"
roles = ["web"]
update_strategy = "rolling"
binds = ["backend:direct.default"]
binding_mode = "relaxed"

[config."direct.default"]
connect_to = "leader"
port = 8001

[config."direct-proxy.default"]
listen = "*"
port = 8090
status.port = 8091
tls.port = 8445
"""


@dataclass(frozen=True)
class Write:
    number: int
    began_at: float
    ended_at: float
    error: str


@dataclass(frozen=True)
class Outcome:
    """What one client saw of an operation. `outages_s` has one entry for each run of failures."""

    sent: int
    failed: int
    lost: int
    outages_s: list[float]
    slowest_s: float


def build_variant(name, source, replacements, files=None):
    """Return the archives of a plan with texts in its plan.toml replaced, and files added."""

    def build(workshop):
        directory = shutil.copytree(PROJECT / source, workshop.base / "plan")
        text = (directory / "plan.toml").read_text()
        for old, new in replacements.items():
            text = text.replace(old, new)
        for path, content in {"plan.toml": text, **(files or {})}.items():
            (directory / path).write_text(content)
        return workshop.build(directory).ident

    return build_archives(name, build, sources=[source], recipe=repr((replacements, files)))


def read_example():
    """Return the example's file for production, with packages from a channel in place of plans.

    The tests publish their own variants of the packages, which are built once and cached.
    """
    file = tomllib.loads((EXAMPLE / "fleet.toml").read_text())
    del file["environments"]
    for name, service in file["service"].items():
        del service["plan"]
        service |= {"ident": f"acme/{name}", "update_strategy": "rolling"}
    return file


def build_releases():
    api = "examples/three-tier/api"
    migration = {"app/migrations/002_note.sql": "ALTER TABLE orders ADD note text;"}
    plan = (PROJECT / "plans/postgresql/plan.toml").read_text()
    major, minor = re.search(r'^version = "(\d+)\.(\d+)"', plan, re.MULTILINE).groups()
    previous = {f"{major}.{minor}": f"{major}.{int(minor) - 1}"}
    return {
        "postgresql": build_variant("previous-postgresql", "plans/postgresql", previous),
        "minor update": build_plan("postgresql"),
        "nginx": build_plan("nginx"),
        "api": build_variant("api", api, {}),
        "migration": build_variant("api-migration", api, {"1.0.0": "1.1.0"}, migration),
        "bad": build_variant("api-bad", api, {"1.0.0": "1.2.0", "py serve": "py typo"}, migration),
    }


class ThreeTiers(Lab):
    """The hosts, the depot and the clients. `writes` holds each client's writes."""

    def __init__(self, base, stack, releases):
        self.base, self.stack, self.name = base, stack, "postgresql"
        self.releases, self.keys = releases, Workshop(base).keys
        stack.enter_context(loopback_only())
        self.network = stack.enter_context(network(OUTSIDE + 1))
        self.outside = Path("/run/netns", self.network.space(OUTSIDE))
        self.hosts, self.writers, self.proxies = {}, [], []
        self.numbers, self.is_over = count(), threading.Event()
        self.writes = {client: [] for client in PROXY_PORTS}
        self.login = ("shop", "first")
        url = f"http://{self.network.address(OUTSIDE)}:{DEPOT_PORT}"
        self.file = read_example()
        for section, tables in tomllib.loads(DIRECT_TIERS).items():
            self.file[section] |= tables
        keys = [str(path) for path in self.keys.path.glob("*.pub")]
        self.file["fleet"] = {"name": RING_KEY.key.name, "depot": url, "origin_keys": keys}
        self.file["hosts"], self.secret_values = {}, {}

    def create(self):
        """Apply the example's file to a ring that has no SSH."""
        self.start_depot()
        for name in ("postgresql", "nginx", "api"):
            self.publish(name)
        for number in range(3):
            self.add_host(number)
        self.declare_login(*self.login)
        self.apply()
        self.settle()
        for client in PROXY_PORTS:
            self.start_writer(client)

    def start_writer(self, client):
        self.writers.append(threading.Thread(target=self.write, args=(client,), daemon=True))
        self.writers[-1].start()

    def start_depot(self):
        data = f"--data={self.base / 'depot'}"
        created = self.run("depot", "token", "create", data, "--account=me", "--json", on=OUTSIDE)
        self.depot_token = json.loads(created)["token"]
        command = [*self.network.within(OUTSIDE), *STEAD, "depot", "serve", data]
        log = self.stack.enter_context((self.base / "depot.log").open("w"))
        depot = subprocess.Popen(
            [*command, f"--listen=0.0.0.0:{DEPOT_PORT}"], stdout=log, stderr=log
        )
        self.stack.enter_context(depot)
        self.stack.callback(depot.terminate)
        shutil.copytree(self.keys.path, self.root(OUTSIDE).keys, dirs_exist_ok=True)
        self.until("the depot listens", lambda: [self.ask_depot("origin", "create", "acme")])

    def ask_depot(self, *arguments):
        environ = {"STEAD_DEPOT_URL": f"http://127.0.0.1:{DEPOT_PORT}"}
        with entered(self.outside):
            return self.run(*arguments, on=OUTSIDE, STEAD_TOKEN=self.depot_token, **environ)

    def publish(self, release):
        for archive in self.releases[release]:
            self.ask_depot("pkg", "upload", str(archive), "--channel=stable")

    def add_host(self, number):
        KeyCache(self.root(number).keys).store(RING_KEY)
        self.file["hosts"][f"h{number}"] = ["web", "db"]
        self.boot(number)
        self.until_all("see each other", self.sees_all_hosts)

    def declare_login(self, login, password, clients=API_GROUPS):
        keys = [f"{DATABASE}:accounts.{login}.password"]
        keys += [f"{group}:passwords.{login}" for group in clients]
        self.file["secret"][f"{login}_password"] = {"keys": keys}
        self.secret_values[f"STEAD_SECRET_{login.upper()}_PASSWORD"] = password

    def apply(self):
        path = self.base / "fleet.toml"
        path.write_text(dumps(self.file))
        self.run("apply", str(path), "--yes", **self.secret_values)

    def ask(self, command, **fields):
        return self.hosts[min(self.hosts)].send_command(command, **fields)

    def query(self, statement, login=None, database="shop"):
        user, password = login or self.login
        hosts = ",".join(map(self.network.address, self.hosts))
        url = f"postgresql://{user}:{password}@{hosts}/{database}?target_session_attrs=read-write"
        with entered(self.outside), psycopg.connect(url, connect_timeout=5) as connection:
            return [row[0] for row in connection.execute(statement)]

    def find_leader(self):
        (address,) = self.query("SELECT host(inet_server_addr())")
        return next(number for number in self.hosts if self.network.address(number) == address)

    def list_processes(self):
        """Return the process IDs by host and service. All services must be healthy."""
        rows = [(n, row) for n, host in self.hosts.items() for row in host.send_command("status")]
        for number, row in rows:
            assert (row["state"], row["health"]) == ("ready", "healthy"), (number, row)
        return {(number, row["service"]): row["pid"] for number, row in rows}

    def settle(self):
        """Wait until all services have been healthy for longer than a restart turn lasts."""

        def is_at_rest():
            before = self.list_processes()
            time.sleep(12)
            return before == self.list_processes()

        self.until("the system is at rest", is_at_rest)
        self.proxies = [self.network.address(number) for number in self.hosts]

    def write(self, client):
        with entered(self.outside):
            for index in count():
                if self.is_over.wait(WRITE_INTERVAL_S):
                    return
                number, began_at = next(self.numbers), clock.wall()
                error = self.send(number, PROXY_PORTS[client], index % len(self.proxies))
                self.writes[client].append(Write(number, began_at, clock.wall(), error))

    def send(self, number, port, first):
        """Send a write once, to the first proxy that accepts a connection, and return any error."""
        for address in self.proxies[first:] + self.proxies[:first]:
            try:
                request(f"{address}:{port}", "PUT", f"/orders/{number}", None)
            except ConnectionRefusedError:
                continue
            except (OSError, HTTPException) as error:
                return f"{address}: {error!r}"[:80]
            return ""
        return "no proxy accepts connections"

    def measure(self, operation):
        """Run an operation until the system is at rest, and return each client's `Outcome`."""
        began_at = clock.wall()
        operation(self)
        self.settle()
        writes = {client: list(writes) for client, writes in self.writes.items()}
        stored = set(self.query("SELECT number FROM orders"))
        with (self.base / "failed-writes.log").open("w") as log:
            for client, sent in writes.items():
                log.writelines(f"{client} {write}\n" for write in sent if write.error)
        return {client: summarize(sent, began_at, stored) for client, sent in writes.items()}


def summarize(writes, since, stored):
    recent = [write for write in writes if write.ended_at >= since]
    runs = [list(run) for failed, run in groupby(recent, lambda w: bool(w.error)) if failed]
    return Outcome(
        sent=len(recent),
        failed=sum(map(len, runs)),
        lost=sum(not write.error and write.number not in stored for write in writes),
        outages_s=[round(run[-1].ended_at - run[0].began_at + WRITE_INTERVAL_S, 2) for run in runs],
        slowest_s=round(max(write.ended_at - write.began_at for write in recent), 2),
    )


@contextmanager
def start_three_tiers(base, system_class=ThreeTiers, releases=None):
    with ExitStack() as stack:
        system = system_class(base, stack, releases or build_releases())
        try:
            system.create()
            yield system
        finally:
            system.is_over.set()
            for number in list(system.hosts):
                system.crash(number)
            for writer in system.writers:
                writer.join()
