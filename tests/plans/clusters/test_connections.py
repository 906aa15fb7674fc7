"""An application with one address in DATABASE_URL follows the leader of a PostgreSQL cluster."""

import os
import signal
import sys
import time
from itertools import pairwise

import pytest

from hart.installed.tree import InstalledTree
from tests.support.builder.workshop import Workshop
from tests.support.fleet.namespaces import find_namespace_obstacle
from tests.support.plans.cluster import start_cluster
from tests.support.plans.cluster_clients import PostgreSQL

pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(900),
    pytest.mark.skipif(bool(skip_reason := find_namespace_obstacle()), reason=skip_reason),
]
HANDOVER_GAP_MAX_S = 2.0
RELAY_DELAY_MAX_S = 0.5
# The last process lists all members in its URL. It shows how long the cluster itself pauses, which
# can be longer than the goal on an overloaded machine.
PROCESSES = ("main", "worker", "direct")
# The client keeps its connection until an error occurs, and records each acknowledged write.
CLIENT = """
import os, sys, time, psycopg
with open(f"data/{sys.argv[1]}", "a", buffering=1) as record:
    while True:
        try:
            with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as connection:
                while True:
                    number = -int.from_bytes(os.urandom(4)) // 2
                    connection.execute("INSERT INTO numbers VALUES (%s)", [number])
                    print(os.getpid(), number, time.monotonic(), file=record)
                    time.sleep(0.05)
        except psycopg.Error as error:
            print(error, flush=True)
            time.sleep(0.05)
"""
READ_WRITE = "target_session_attrs=read-write"
PLAN = f"""
[package]
name = "shop"
version = "1"
[service]
run = "{sys.executable} {{{{sh pkg.svc_config_path}}}}/client.py main"
[connections]
DATABASE_URL = "postgresql.url"
[process.worker]
run = "{sys.executable} {{{{sh pkg.svc_config_path}}}}/client.py worker"
[process.direct]
run = "{sys.executable} {{{{sh pkg.svc_config_path}}}}/client.py direct"
connections = {{ DATABASE_URL = "postgresql://postgres:first@MEMBERS/?{READ_WRITE}" }}
"""
DEFAULTS = '[postgresql]\naccount = "postgres"\npassword = "first"\n'


def read_writes(lab):
    """Return the PID, number and time of each write, for each process on each host."""
    paths = [lab.root(n).service("shop") / "data" / name for n in range(3) for name in PROCESSES]
    return [
        [tuple(map(float, line.split())) for line in path.read_text().split("\n")[:-1]]
        for path in paths
    ]


def wait_for_clients(lab):
    now = time.monotonic()
    lab.until("all clients write", lambda: all(w and w[-1][2] > now for w in read_writes(lab)))


def measure_gaps(lab, step):
    """Run a step, and return the longest pause in the writes through a relay, and without one."""
    wait_for_clients(lab)
    counts = [len(writes) - 1 for writes in read_writes(lab)]
    step(lab)
    wait_for_clients(lab)
    gaps = [
        max(later[2] - earlier[2] for earlier, later in pairwise(writes[count:]))
        for count, writes in zip(counts, read_writes(lab), strict=True)
    ]
    main_s, worker_s, direct_s = (max(gaps[index::3]) for index in range(3))
    relayed_s = max(main_s, worker_s)
    print(f"{step.__name__}: longest gap {relayed_s:.2f} s, and {direct_s:.2f} s without a relay")
    return relayed_s, direct_s


def hand_over(lab):
    former = lab.find_leader()
    lab.run("lease", "step-down", lab.group, on=former)
    lab.until("another member leads", lambda: lab.find_leader() != former)
    lab.verify()


def pause_a_supervisor(lab):
    follower = min(set(lab.hosts) - {lab.find_leader()})
    host = lab.hosts[follower]
    pid = host.send_command("sup status")["pid"]
    os.kill(pid, signal.SIGSTOP)
    wait_for_clients(lab)
    host.kill_supervisor(pid)
    lab.verify()


def test_clients_follow_the_leader_without_a_restart(tmp_path):
    workshop = Workshop(tmp_path / "build")
    with start_cluster(PostgreSQL, tmp_path) as lab:
        text = PLAN.replace("MEMBERS", ",".join(map(lab.network.address, lab.hosts)))
        plan = workshop.plan(text, default_dot_toml=DEFAULTS, config__client_dot_py=CLIENT)
        built = workshop.build(plan)
        for number in lab.hosts:
            InstalledTree(lab.root(number)).install(built.path, workshop.keys.public)
            lab.run("svc", "load", "acme/shop", f"--bind=postgresql:{lab.group}", on=number)

        for step in (hand_over, hand_over, hand_over, pause_a_supervisor, hand_over):
            relayed_s, direct_s = measure_gaps(lab, step)
            assert relayed_s <= max(HANDOVER_GAP_MAX_S, direct_s + RELAY_DELAY_MAX_S)

        clients = read_writes(lab)
        assert [len({pid for pid, _, _ in writes}) for writes in clients] == [1] * len(clients)
        stored = lab.call_client(lab.find_leader(), "read")
        assert {number for writes in clients for _, number, _ in writes} <= stored
