"""The hooks of plans/postgresql in a group with a leader, with the programs of this host's
PostgreSQL.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tomllib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import takewhile
from pathlib import Path

import pytest

from hart.archive.package_format import PackageFormat
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from hart.toml import dumps
from tests.support.builder.workshop import Workshop
from tests.support.fleet.demo_stages import stead
from tests.support.paths import PROJECT
from tests.support.plans.another_user import another_user
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import Supervised, supervised

PROGRAMS = Path(min(Path("/usr/lib/postgresql").glob("*/bin"), default="/nowhere"))
GROUP = "postgresql.default"

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
needs_postgresql = pytest.mark.skipif(
    not (PROGRAMS / "postgres").exists(), reason="no PostgreSQL server below /usr/lib/postgresql"
)


def package(base: Path) -> tuple[Path, KeyCache]:
    """The plan's hooks and configuration around programs that are there already."""
    folder = base / "postgresql"
    shutil.copytree(PROJECT / "plans/postgresql", folder)
    (base / "postgresql/hooks/pre-stop").write_text("#!/bin/sh\nsleep 2\n")
    plan = tomllib.loads((folder / "plan.toml").read_text())
    del plan["package"]["deps"]
    (folder / "conda.lock").unlink()
    plan["package"]["version"] = PROGRAMS.parent.name
    plan["steps"] = {"install": 'cp -R "$plan_dir/bin" "$out"'}
    (folder / "plan.toml").write_text(dumps(plan))
    (folder / "bin").mkdir()
    for program in PROGRAMS.iterdir():
        (folder / "bin" / program.name).write_text(f'#!/bin/sh\nexec {program} "$@"\n')
        (folder / "bin" / program.name).chmod(0o755)
    workshop = Workshop(base)
    return workshop.build(folder).path, workshop.keys


class Cluster:
    """Three hosts of one ring; `at` has the ports of their servers."""

    def __init__(self, base: Path, stack: ExitStack) -> None:
        self.base, self.stack = base, stack
        self.gossip, self.at = [free_port() for _ in range(3)], [free_port() for _ in range(3)]
        artifact, keys = package(base)
        for number in range(3):
            InstalledTree(self.root(number)).install(artifact, keys.public)
            file = self.root(number).user_config("postgresql")
            file.parent.mkdir(parents=True)
            file.write_text(
                f'port = {self.at[number]}\nreplication_password = "copies"\n[accounts.shop]\n'
                'password = "one"\n'
            )
        self.hosts = [self.boot(number) for number in range(3)]

    def root(self, number: int) -> Root:
        return Root(self.base / f"h{number}")

    def data(self, number: int) -> Path:
        return self.root(number).service("postgresql") / "data" / "pgdata"

    def get_id(self, number: int) -> str:
        return str(self.hosts[number].ask("sup status")["member_id"])

    def read_log(self, number: int, hook: str) -> str:
        return (self.root(number).service("postgresql") / f"logs/{hook}.log").read_text()

    def run(self, number: int, *words: str) -> None:
        result = stead(*words, env={"STEAD_ROOT": str(self.root(number).path)})
        assert result.code == 0, result

    def boot(self, number: int) -> Supervised:
        ring = (
            f"--listen-gossip=127.0.0.1:{self.gossip[number]}",
            f"--peer=127.0.0.1:{self.gossip[number - 1]}",
            "--network=local",
        )
        host = ("--sys-ip-address=127.0.0.1", "--service-max-backoff-period=10", "--http-disable")
        return self.stack.enter_context(
            supervised(self.root(number), *ring, *host, within=another_user())
        )

    def lose(self, number: int) -> None:
        """As if its machine were gone."""
        service, holder = (
            self.hosts[number].row("postgresql")["pid"],
            self.hosts[number].ask("sup status")["holder_pid"],
        )
        os.kill(holder, signal.SIGKILL)
        self.hosts[number].process.wait(timeout=20)
        os.kill(service, signal.SIGKILL)

    def sql(self, number: int, text: str) -> str:
        """The answer to the application, or an empty text."""
        to = (
            f"host=127.0.0.1 port={self.at[number]} user=shop password=one dbname=shop "
            "connect_timeout=3"
        )
        return subprocess.run(
            [PROGRAMS / "psql", "-XAtq", to, "-c", text],
            capture_output=True,
            text=True,
            check=False,
        ).stdout.strip()

    def leader(self) -> int | None:
        """The one that accepts writes; None unless there is exactly one."""
        found = [
            number for number in range(3) if self.sql(number, "SELECT pg_is_in_recovery()") == "f"
        ]
        return found[0] if len(found) == 1 else None

    def until(self, what: str, true: Callable[[], object]) -> None:
        next(host for host in self.hosts if host.process.poll() is None).until(what, true)

    def until_all_have(self, total: int) -> None:
        def all_have() -> bool:
            return all(
                self.hosts[number].row("postgresql")["state"] == "ready"
                and self.sql(number, "SELECT sum(n) FROM t") == str(total)
                for number in range(3)
            )

        self.until(f"all are ready with {total}", all_have)

    def another_leads(self, former: int) -> int:
        self.until("another one leads", lambda: self.leader() not in (None, former))
        found = self.leader()
        assert found is not None
        return found


@contextmanager
def cluster(base: Path, *, is_pinned: bool = True) -> Iterator[Cluster]:
    if os.geteuid() == 0 and not another_user():
        pytest.skip("PostgreSQL does not run as root")
    with ExitStack() as stack:
        made = Cluster(base, stack)
        first = made.hosts[0]
        first.until(
            "all know all",
            lambda: all(host.ask("ring status")["counts"]["alive"] == 3 for host in made.hosts),
        )
        first.load("acme/postgresql", wait_s=60)
        assert made.sql(0, "CREATE TABLE t (n int); INSERT INTO t VALUES (1) RETURNING n") == "1"
        first.ask(
            "lease electorate",
            group=GROUP,
            hosts=[host.ask("sup status")["member_id"] for host in made.hosts],
        )
        if is_pinned:  # This saves the elections of members without data.
            made.run(0, "lease", "pin", GROUP, made.get_id(0))
        for host in made.hosts:
            host.load("acme/postgresql", wait_s=0, force=host is first, topology="leader")
        made.until_all_have(1)
        if is_pinned:
            made.run(0, "lease", "pin", GROUP, "--none")
        yield made


@needs_postgresql
def test_followers_copy_the_leader_and_one_of_them_succeeds_it(tmp_path: Path) -> None:
    """No member without data leads, a former leader follows, and data that the leader lacks is kept
    and reported.
    """
    with cluster(tmp_path, is_pinned=False) as group:
        leader = group.leader()
        assert leader == 0  # the only one that had data
        group.hosts[0].ask("lease step-down", group=GROUP, wait_s=60)
        leader = group.another_leads(leader)
        group.sql(leader, "INSERT INTO t VALUES (2)")
        group.until_all_have(3)

        group.lose(leader)
        lost, leader = leader, group.another_leads(leader)
        group.sql(leader, "INSERT INTO t VALUES (4)")
        group.hosts[lost] = group.boot(lost)
        group.until_all_have(7)

        for host in group.hosts:
            host.stop()
        shutil.rmtree(group.data(leader))
        group.hosts = [group.boot(number) for number in range(3)]
        group.until_all_have(7)


@needs_postgresql
def test_a_step_down_loses_no_acknowledged_write(tmp_path: Path) -> None:
    """The former leader accepts writes until it stops, which its pre-stop hook delays."""
    with cluster(tmp_path) as group, ThreadPoolExecutor() as pool:

        def write_until_refused() -> int:
            insert = "INSERT INTO t VALUES (1) RETURNING n"
            return sum(1 for _ in takewhile(lambda _: group.sql(0, insert), range(5000)))

        writes = pool.submit(write_until_refused)
        group.hosts[0].ask("lease step-down", group=GROUP, wait_s=60)
        acknowledged = 1 + writes.result()
        stored = int(group.sql(group.another_leads(0), "SELECT sum(n) FROM t"))
        assert stored >= acknowledged > 1
        group.until_all_have(stored)


@needs_postgresql
def test_a_former_leader_with_changes_of_its_own_keeps_them_and_is_not_ready(
    tmp_path: Path,
) -> None:
    """It says what to do; then it copies the leader's data."""
    with cluster(tmp_path) as group:
        group.lose(0)
        group.another_leads(0)
        control = [*another_user(), PROGRAMS / "pg_ctl", "-w", "-s", "-D", group.data(0)]
        subprocess.run(
            [*control, "-l", tmp_path / "log", "-o", f"-p {group.at[0]} -k .", "start"], check=True
        )
        assert (
            group.sql(0, "INSERT INTO t SELECT generate_series(1, 1000) RETURNING 1").count("1")
            == 1000
        )
        subprocess.run([*control, "stop"], check=True)
        # A diverged server reports that it is streaming for a moment during each attempt.
        (group.data(0) / "postgresql.auto.conf").write_text("wal_retrieve_retry_interval = 50ms\n")
        log = group.root(0).service("postgresql") / "logs" / "post-run.log"
        before = len(log.read_text())
        group.hosts[0] = group.boot(0)
        group.until(
            "the post-run hook has finished", lambda: "# post-run" in log.read_text()[before:]
        )
        assert "not replicating" in log.read_text()[before:]
        assert group.hosts[0].row("postgresql")["state"] == "starting"

        group.hosts[0].ask("stop", name="postgresql")
        group.data(0).rename(group.data(0).with_name("former"))
        group.hosts[0].ask("start", name="postgresql")
        group.until_all_have(1)


def require_confirmation(group: Cluster) -> None:
    settings = {
        "synchronous_standby_names": "*",
        "wal_receiver_timeout": "8s",
        "wal_sender_timeout": "8s",
    }
    for number in range(3):
        (group.data(number) / "postgresql.auto.conf").write_text(
            "".join(f"{name} = '{value}'\n" for name, value in settings.items())
        )
        os.kill(group.hosts[number].row("postgresql")["pid"], signal.SIGHUP)
    group.until("commits wait", lambda: group.sql(0, "SHOW synchronous_standby_names") == "*")


@needs_postgresql
@pytest.mark.long
def test_a_lagging_follower_is_promoted_only_with_the_confirmed_commits(tmp_path: Path) -> None:
    """The lost leader still counts after it has departed."""
    with cluster(tmp_path) as group:
        require_confirmation(group)
        _, confirming, lagging = group.hosts
        receiver = int(group.sql(2, "SELECT pid FROM pg_stat_wal_receiver"))
        os.kill(receiver, signal.SIGSTOP)
        group.until("it is unhealthy", lambda: lagging.row("postgresql")["health"] == "unhealthy")
        assert group.sql(0, "SELECT count(*) FROM pg_stat_replication") == "1"
        assert group.sql(0, "INSERT INTO t VALUES (2) RETURNING n") == "2"

        confirming.ask("stop", name="postgresql")
        lost, survivor = group.get_id(0), group.get_id(2)
        group.lose(0)
        os.kill(receiver, signal.SIGCONT)
        group.run(2, "ring", "depart", lost)
        group.run(2, "lease", "pin", GROUP, survivor)
        group.until(
            "it has decided",
            lambda: group.leader() == 2 or "accept-data-loss" in group.read_log(2, "reconfigure"),
        )
        assert (group.leader(), group.sql(2, "SELECT sum(n) FROM t")) == (None, "1")

        confirming.ask("start", name="postgresql", wait_s=0)
        assert group.another_leads(0) == 2
        assert group.sql(2, "SELECT sum(n) FROM t") == "3"


@needs_postgresql
@pytest.mark.long
def test_a_former_leader_with_more_wal_does_not_replace_its_successor(tmp_path: Path) -> None:
    with cluster(tmp_path) as group:
        require_confirmation(group)
        for host in group.hosts[1:]:
            host.ask("stop", name="postgresql")
        group.sql(
            0, "SET synchronous_commit = local; INSERT INTO t SELECT generate_series(1, 9999)"
        )
        group.lose(0)
        for host in group.hosts[1:]:
            host.ask("start", name="postgresql", wait_s=0)
        leader = group.another_leads(0)
        group.until("it commits", lambda: group.sql(leader, "INSERT INTO t VALUES (2) RETURNING n"))

        group.hosts[0] = group.boot(0)
        group.until("it has tried", lambda: "not replicating" in group.read_log(0, "post-run"))
        # Even a brief stream would confirm the successor's commits up to this server's position.
        assert "started streaming" not in group.read_log(0, "run")
        group.run(1, "lease", "pin", GROUP, group.get_id(0))
        group.until("its successor has stepped down", lambda: group.leader() != leader)
        declined = group.root(0).service("postgresql") / "var/declined-term"
        group.until("it has decided", lambda: group.leader() == 0 or declined.exists())
        assert group.leader() is None
        group.run(1, "lease", "pin", GROUP, "--none")
        assert group.sql(group.another_leads(0), "SELECT sum(n) FROM t") == "3"


@needs_postgresql
@pytest.mark.long
def test_an_operator_can_promote_the_last_follower(tmp_path: Path) -> None:
    with cluster(tmp_path) as group:
        require_confirmation(group)
        group.hosts[1].ask("stop", name="postgresql")
        group.lose(0)
        group.until("it refuses", lambda: "accept-data-loss" in group.read_log(2, "reconfigure"))
        (group.root(2).service("postgresql") / "var/accept-data-loss").touch()
        assert group.another_leads(0) == 2


@needs_postgresql
@pytest.mark.network
def test_the_server_from_conda_forge_opens_existing_data(tmp_path: Path) -> None:
    """Earlier packages compiled PostgreSQL 15, and recorded no collation library."""
    if PROGRAMS.parent.name != "15":
        pytest.skip("this host's PostgreSQL is not version 15")
    artifact, keys = package(tmp_path)
    workshop = Workshop(tmp_path)
    root, port = workshop.root, free_port()
    InstalledTree(root).install(artifact, keys.public)
    root.user_config("postgresql").parent.mkdir(parents=True)
    root.user_config("postgresql").write_text(f'port = {port}\naccounts.shop.password = "one"\n')
    psql = [PROGRAMS / "psql", "-XAtq", f"postgresql://shop:one@127.0.0.1:{port}/shop", "-c"]
    with supervised(root, "--http-disable", within=another_user()) as host:
        host.ask("load", ident="acme/postgresql", wait_s=120)
        fill = "CREATE TABLE names (name text PRIMARY KEY); INSERT INTO names VALUES ('ä'), ('B')"
        subprocess.run([*psql, fill], check=True)
        built = workshop.build(
            PROJECT / "plans/postgresql",
            environ=dict(os.environ),
            formats=(PackageFormat.STEAD,),
            compression=1,
        )
        workshop.install(built)
        host.ask("load", ident="acme/postgresql", force=True, wait_s=120)
        assert host.row("postgresql")["release"] == str(built.ident)
        read = "SET enable_seqscan = off; SELECT name FROM names WHERE name > 'a'"
        assert subprocess.check_output([*psql, read], text=True) == "ä\n"
