"""Compare the write outage of a PostgreSQL failover under Stead and under Patroni.

    python benchmarks/failover.py [stead] [synchronous] [patroni] [--handovers 5] [--freezes 5]

Requires root. Patroni needs `patroni`, `patronictl` and `etcd` on PATH:
`pip install 'patroni[etcd3]' 'psycopg[binary]'`, and etcd from conda-forge.

Both systems run the PostgreSQL of plans/postgresql on three loopback addresses, with asynchronous
replication and default timing, in a network namespace that has only loopback. Each Patroni host
also runs an etcd member. One client writes a numbered row every 50 ms. A handover is planned. A
freeze sends SIGSTOP to all processes of the leader's host, which leaves their connections open, as
the loss of a machine does. `synchronous` is Stead with synchronous replication, without freezes.
"""

from __future__ import annotations

import argparse
import ctypes
import json
import os
import random
import select
import shlex
import shutil
import signal
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count, pairwise
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
import psycopg

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, format_sides, record
from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from tests.support.builder.workshop import Workshop
from tests.support.plans.packages import build_plan, install_archives
from tests.support.plans.unprivileged_user import NOBODY

ADDRESSES = {f"h{number}": f"127.0.0.1{number}" for number in (1, 2, 3)}
GROUP, PASSWORD = "postgresql.default", "benchmark"
INTERVAL_S, TIMEOUT_S = 0.05, 2  # libpq's shortest connection timeout is 2 s.
PR_SET_CHILD_SUBREAPER = 36
STEAD = str(Path(sys.executable).with_name("stead"))
GOALS = {"handover": 0.33, "freeze": 0.7}  # The longest gaps, relative to Patroni's.


def log(text: str) -> None:
    print(time.strftime("%T"), text, flush=True)


def until(what: str, check: Callable[[], object], within_s: float = 120) -> None:
    deadline = time.monotonic() + within_s
    while time.monotonic() < deadline:
        with suppress(psycopg.Error, subprocess.CalledProcessError):
            if check():
                return
        time.sleep(0.5)
    raise TimeoutError(what)


def connect() -> psycopg.Connection:
    return psycopg.connect(
        f"host={','.join(ADDRESSES.values())} user=postgres password={PASSWORD} dbname=postgres "
        f"target_session_attrs=read-write connect_timeout={TIMEOUT_S}",
        autocommit=True,
    )


def query(sql: str) -> list[object]:
    with connect() as connection:
        cursor = connection.execute(sql)
        return [row[0] for row in cursor] if cursor.description else []


def find_leader() -> str:
    (address,) = query("SELECT host(inet_server_addr())")
    return next(host for host in ADDRESSES if ADDRESSES[host] == address)


class Writer(threading.Thread):
    """The client. `acknowledged` holds the time, the number and the server of each write."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.acknowledged: list[tuple[float, int, str]] = []
        self.is_over = threading.Event()

    def run(self) -> None:
        numbers = count()
        while not self.is_over.wait(INTERVAL_S):
            with suppress(psycopg.Error, TimeoutError):
                connection = connect()
                try:
                    while not self.is_over.is_set():
                        self.write(connection, next(numbers))
                        time.sleep(INTERVAL_S - time.monotonic() % INTERVAL_S)
                finally:
                    connection.close()

    def write(self, connection: psycopg.Connection, number: int) -> None:
        raw = connection.pgconn
        raw.send_query_params(b"INSERT INTO writes VALUES ($1)", [str(number).encode()])
        while True:
            while raw.is_busy():
                if not select.select([raw.socket], [], [], TIMEOUT_S)[0]:
                    raise TimeoutError
                raw.consume_input()
            if (result := raw.get_result()) is None:
                break
            if result.status != psycopg.pq.ExecStatus.COMMAND_OK:
                raise psycopg.OperationalError
        self.acknowledged.append((time.monotonic(), number, connection.info.host))


class Cluster:
    """Three hosts. Each is a shell that adopts its orphans, so that all of them can be found."""

    def __init__(self, base: Path) -> None:
        self.base, self.hosts = base, dict[str, subprocess.Popen[bytes]]()
        archives, keys = build_plan("postgresql"), Workshop(base).keys
        for host in ADDRESSES:
            install_archives(archives, Root(base / host), keys)

    def spawn(self, host: str, *commands: list[str]) -> None:
        become_subreaper = partial(ctypes.CDLL(None).prctl, PR_SET_CHILD_SUBREAPER, 1)
        script = "".join(f"{shlex.join(command)} & " for command in commands) + "wait"
        with (self.base / f"{host}.log").open("a") as output:
            self.hosts[host] = subprocess.Popen(
                [*NOBODY, "sh", "-c", script],
                stdout=output,
                stderr=output,
                cwd=self.base / host,
                env={**os.environ, "STEAD_ROOT": str(self.base / host)},
                preexec_fn=become_subreaper,  # noqa: PLW1509  It takes no lock.
            )

    def freeze(self, host: str) -> set[psutil.Process]:
        shell, frozen = psutil.Process(self.hosts[host].pid), set[psutil.Process]()
        while fresh := {shell, *shell.children(recursive=True)} - frozen:
            for process in fresh:
                with suppress(psutil.NoSuchProcess):
                    process.suspend()
            frozen |= fresh
        return frozen

    def kill(self, host: str) -> None:
        for process in self.freeze(host):
            with suppress(psutil.NoSuchProcess):
                process.kill()
        self.hosts.pop(host).wait()

    def is_replicating(self) -> bool:
        return query("SELECT state FROM pg_stat_replication") == ["streaming"] * 2


class Stead(Cluster):
    title, settings = "Stead", ""

    def run(self, host: str, *arguments: str, stdin: str = "") -> str:
        environ = {**os.environ, "STEAD_ROOT": str(self.base / host)}
        return subprocess.check_output(
            [STEAD, *arguments], env=environ, input=stdin, text=True, stderr=subprocess.STDOUT
        )

    def boot(self, host: str, *extra_options: str) -> None:
        address = ADDRESSES[host]
        options = [f"--peer={peer}:9638" for peer in ADDRESSES.values() if peer != address]
        options += [f"--listen-gossip={address}:9638", f"--sys-ip-address={address}"]
        options += [f"--hostname={host}", "--ring=bench", "--http-disable", "--no-mdns"]
        self.spawn(host, [STEAD, "sup", "run", *options, *extra_options])

    def create(self, *first_host_options: str) -> None:
        key = generate_ring_key("bench", "20260101000000")
        for host, address in ADDRESSES.items():
            KeyCache(Root(self.base / host).keys).store(key)
            (directory := self.base / host / "user/postgresql/config").mkdir(parents=True)
            (directory / "user.toml").write_text(f'listen = "{address}"\n{self.settings}')
            self.boot(host, *(first_host_options if host == "h1" else ()))
        for host in ADDRESSES:
            self.run(host, "sup", "status", "--wait=60")
        for name in ("replication_password", "superuser_password"):
            command = ("config", "apply", "--secret", GROUP, name, "--for=h1,h2,h3")
            until("the ring forms", lambda: self.run("h1", *command, stdin=PASSWORD))  # noqa: B023
        self.run("h1", "lease", "electorate", GROUP, *ADDRESSES)
        for host in ADDRESSES:
            options = ("--topology=leader", "--strategy=rolling")
            self.run(host, "svc", "load", "acme/postgresql", *options)
        until("the members are ready", self.is_ready)

    def is_ready(self) -> bool:
        return self.is_replicating() and all(
            self.run(host, "svc", "status", "--wait=60") for host in ADDRESSES
        )

    def hand_over(self, leader: str) -> None:
        self.run(leader, "lease", "step-down", GROUP)

    def get_data(self, host: str) -> Path:
        return self.base / host / "svc/postgresql/data/pgdata"


class SynchronousStead(Stead):
    title = "Stead with synchronous replication"
    settings = 'settings.synchronous_standby_names = "ANY 1 (*)"'


class Patroni(Cluster):
    title = "Patroni"

    def boot(self, host: str) -> None:
        address = ADDRESSES[host]
        peers = ",".join(f"{name}=http://{peer}:2380" for name, peer in ADDRESSES.items())
        etcd = ["etcd", f"--name={host}", "--data-dir=etcd", f"--initial-cluster={peers}"]
        ports = {"listen-peer": 2380, "initial-advertise-peer": 2380}
        ports |= {"listen-client": 2379, "advertise-client": 2379}
        etcd += [f"--{option}-urls=http://{address}:{port}" for option, port in ports.items()]
        self.spawn(host, etcd, ["patroni", "patroni.yml"])

    def create(self) -> None:
        (programs,) = self.base.glob("h1/pkgs/*/conda-postgresql*/*/*/bin")
        for host, address in ADDRESSES.items():
            config = {
                "scope": "bench",
                "name": host,
                "restapi": {"listen": f"{address}:8008", "connect_address": f"{address}:8008"},
                "etcd3": {"hosts": [f"{peer}:2379" for peer in ADDRESSES.values()]},
                "bootstrap": {"dcs": {}, "initdb": [{"encoding": "UTF8"}, "data-checksums"]},
                "postgresql": {
                    "listen": f"{address}:5432",
                    "connect_address": f"{address}:5432",
                    "data_dir": str(self.get_data(host)),
                    "bin_dir": str(programs),
                    "pgpass": str(self.base / host / "pgpass"),
                    "parameters": {"unix_socket_directories": str(self.base / host)},
                    "pg_hba": [f"host {db} all all scram-sha-256" for db in ("all", "replication")],
                    "basebackup": {"checkpoint": "fast"},
                    "authentication": {
                        "superuser": {"username": "postgres", "password": PASSWORD},
                        "replication": {"username": "replication", "password": PASSWORD},
                    },
                },
            }
            (self.base / host / "patroni.yml").write_text(json.dumps(config))
            self.boot(host)
        until("the members are ready", self.is_ready)

    def run(self, *arguments: str) -> str:
        command = ["patronictl", "-c", str(self.base / "h1/patroni.yml"), *arguments]
        return subprocess.check_output(command, text=True, stderr=subprocess.STDOUT)

    def is_ready(self) -> bool:
        return self.is_replicating() and sorted(
            member["State"] for member in json.loads(self.run("list", "-f", "json"))
        ) == ["running", "streaming", "streaming"]

    def hand_over(self, leader: str) -> None:
        self.run("switchover", "--leader", leader, "--force")

    def get_data(self, host: str) -> Path:
        return self.base / host / "pgdata"


SYSTEMS: dict[str, type[Stead | Patroni]] = {
    "stead": Stead,
    "synchronous": SynchronousStead,
    "patroni": Patroni,
}


def run_trial(cluster: Stead | Patroni, writer: Writer, event: str) -> float:
    """Cause one change of leader, and return the longest gap between acknowledged writes."""
    leader, first = find_leader(), len(writer.acknowledged) - 1
    log(f"{event} of {leader}")
    if event == "handover":
        cluster.hand_over(leader)
    else:
        cluster.freeze(leader)
    until("another member accepts writes", lambda: writer.acknowledged[-1][2] != ADDRESSES[leader])
    time.sleep(3)
    if event == "freeze":
        cluster.kill(leader)
    elif event == "handover":
        until("the former leader follows", cluster.is_ready)
    writes = writer.acknowledged[first:]
    gap_s, began_at = max((after[0] - before[0], before[0]) for before, after in pairwise(writes))
    lost = {number for _, number, _ in writes} - set(query("SELECT number FROM writes"))
    log(
        f"{event}: longest gap {gap_s:.2f} s, beginning after {began_at - writes[0][0]:.2f} s; "
        f"{len(lost)} of {len(writes)} acknowledged writes lost"
    )
    if lost and event == "handover":
        sys.exit("a handover has lost acknowledged writes")
    return gap_s


def measure(name: str, args: argparse.Namespace) -> dict[str, list[float]]:
    """Return the gaps of one system by event."""
    events, random_source = ["handover"] * args.handovers, random.Random(1)  # noqa: S311
    if name != "synchronous":
        events += ["freeze"] * args.freezes
    gaps: dict[str, list[float]] = {event: [] for event in events}
    with TemporaryDirectory(prefix="stead-failover-") as directory:
        cluster, writer = SYSTEMS[name](Path(directory)), Writer()
        try:
            log(f"{name}: creating the cluster")
            cluster.create()
            query("CREATE TABLE writes (number bigint PRIMARY KEY)")
            writer.start()
            for event in events:
                pause_s = 5.0
                for host in ADDRESSES.keys() - cluster.hosts.keys():
                    shutil.rmtree(cluster.get_data(host))  # It may have diverged.
                    cluster.boot(host)
                    pause_s = 21.0  # A restarted elector does not vote for this long.
                until("the members are ready", cluster.is_ready)
                # Both systems renew the lease about every 10 s, so vary the position in that cycle.
                time.sleep(pause_s + random_source.uniform(0, 10))
                gaps[event].append(run_trial(cluster, writer, event))
        except subprocess.CalledProcessError as error:
            sys.exit(f"{error}\n{error.output}")
        finally:
            writer.is_over.set()
            for host in list(cluster.hosts):
                cluster.kill(host)
            if args.logs:
                for path in Path(directory).glob("**/*.log"):
                    target = args.logs / name / path.relative_to(directory)
                    target.parent.mkdir(parents=True, exist_ok=True)
                    shutil.copy(path, target)
    for event, samples in gaps.items():
        values = ", ".join(f"{sample:.2f}" for sample in samples)
        print(f"{name}: {event}: median gap {statistics.median(samples):.2f} s ({values})")
        goal_s = 2 if name == "synchronous" else None
        record(f"write gap in a {event}, {cluster.title}", samples, "s", at_most=goal_s)
    return gaps


def enter_namespaces(*, is_inside: bool) -> None:
    """Run this program again with `--inside`, in a network namespace that has only loopback."""
    if not is_inside:
        build_plan("postgresql")  # The first build downloads PostgreSQL.
        # Killed servers leave shared memory behind, which disappears with the namespaces.
        setup = 'ip link set lo up && mount -t tmpfs tmpfs /dev/shm && exec "$@" --inside'
        command = ["sh", "-c", setup, "sh", sys.executable, *sys.argv]
        os.execvp("unshare", ["unshare", "--net", "--ipc", "--mount", *command])  # noqa: S606
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Unwind, so that the hosts are killed.


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("systems", nargs="*", default=list(SYSTEMS), help=", ".join(SYSTEMS))
    parser.add_argument("--handovers", type=int, default=5)
    parser.add_argument("--freezes", type=int, default=5)
    parser.add_argument("--logs", type=Path, metavar="DIR", help="keep the hosts' logs here")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    args = parse_arguments(parser, systems=["stead"], handovers=1, freezes=0)
    if unknown := set(args.systems) - set(SYSTEMS):
        parser.error(f"unknown system: {', '.join(unknown)}")
    if "patroni" in args.systems and not all(map(shutil.which, ("patroni", "etcd"))):
        sys.exit("the comparison requires patroni and etcd on PATH")
    enter_namespaces(is_inside=args.inside)
    gaps = {name: measure(name, args) for name in args.systems}
    if "stead" in gaps and "patroni" in gaps:
        for event, samples in gaps["stead"].items():
            ratio = statistics.median(samples) / statistics.median(gaps["patroni"][event])
            label = f"write gap in a {event}, Stead relative to Patroni"
            print(f"{label}: {ratio:.2f}")
            sides = format_sides(zip(samples, gaps["patroni"][event], strict=True), "s")
            record(label, [ratio], RATIO, at_most=GOALS[event], sides=sides)


if __name__ == "__main__":
    main()
