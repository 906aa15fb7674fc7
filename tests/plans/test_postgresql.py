"""Tests for replication and failover in plans/postgresql, using this host's PostgreSQL binaries.

Three supervisors elect a leader. The plan's hooks make it the primary, and the followers standbys.
Hosts are numbered 0 to 2, and `lease pin` requests a particular leader. The tests insert numbers
into the table `t`, and use their sum to tell which writes a server has.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tomllib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from itertools import takewhile
from pathlib import Path
from random import Random

import psutil
import pytest

from hart.installed.tree import InstalledTree
from hart.root import Root
from hart.toml import dumps
from supervisor.base.control.client import UnavailableError
from tests.support.builder.workshop import Workshop
from tests.support.fleet.demo_stages import stead
from tests.support.paths import PROJECT
from tests.support.plans.packages import (
    build_plan,
    install_archives,
)
from tests.support.plans.unprivileged_user import get_unprivileged_prefix
from tests.support.ports import free_port
from tests.support.released.releases import GIT
from tests.support.seeds import scale_seeds
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor
from tests.support.waiting import until

PROGRAMS = Path(min(Path("/usr/lib/postgresql").glob("*/bin"), default="/nowhere"))
GROUP = "postgresql.default"
CREATE_TABLE = "CREATE TABLE t (n int); INSERT INTO t VALUES (1) RETURNING n"
SYNCHRONOUS = '[settings]\nsynchronous_standby_names = "ANY 1 (*)"\n'

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
needs_postgresql = pytest.mark.skipif(
    not (PROGRAMS / "postgres").exists(), reason="no PostgreSQL server below /usr/lib/postgresql"
)


@pytest.fixture(scope="module")
def artifact(tmp_path_factory: pytest.TempPathFactory) -> Path:
    base = tmp_path_factory.mktemp("package")
    plan_dir = base / "postgresql"
    shutil.copytree(PROJECT / "plans/postgresql", plan_dir)
    return build_with_host_binaries(plan_dir)


def build_with_host_binaries(plan_dir: Path, **options: str) -> Path:
    # A test can create the file `stop-slowly` to delay the next shutdown.
    hook = plan_dir / "hooks/pre-stop"
    hook.write_text(
        "#!/bin/sh\nif rm {{sh pkg.svc_var_path}}/stop-slowly 2>/dev/null; then sleep 2; fi\n"
        + (hook.read_text() if hook.exists() else "")
    )
    plan = tomllib.loads((plan_dir / "plan.toml").read_text())
    del plan["package"]["deps"]
    (plan_dir / "conda.lock").unlink()
    plan["package"]["version"] = PROGRAMS.parent.name
    plan["steps"] = {"install": 'cp -R "$plan_dir/bin" "$out"'}
    (plan_dir / "plan.toml").write_text(dumps(plan))
    (plan_dir / "bin").mkdir()
    for program in PROGRAMS.iterdir():
        (plan_dir / "bin" / program.name).write_text(f'#!/bin/sh\nexec {program} "$@"\n')
        (plan_dir / "bin" / program.name).chmod(0o755)
    # With the file `data/full`, the disk appears to have no free space.
    (plan_dir / "bin/stat").write_text(
        f'#!/bin/sh\n[ -e ../full ] && echo 0 || exec {shutil.which("stat")} "$@"\n'
    )
    (plan_dir / "bin/stat").chmod(0o755)
    return Workshop(plan_dir.parent).build(plan_dir, **options).path


class Cluster:
    """Three connected supervisors that each run a PostgreSQL server."""

    def __init__(
        self, base: Path, archives: list[Path], stack: ExitStack, config: str = ""
    ) -> None:
        if os.geteuid() == 0 and not get_unprivileged_prefix():
            pytest.skip("PostgreSQL does not run as root")
        self.base, self.stack = base, stack
        self.gossip, self.ports = [free_port() for _ in range(3)], [free_port() for _ in range(3)]
        keys = Workshop(base).keys
        for number in range(3):
            install_archives(archives, self.root(number), keys)
            file = self.root(number).user_config("postgresql")
            file.parent.mkdir(parents=True)
            file.write_text(
                f'port = {self.ports[number]}\nreplication_password = "copies"\n[accounts.shop]\n'
                f'password = "one"\n{config}'
            )
        self.hosts = [self.boot(number) for number in range(3)]

    def root(self, number: int) -> Root:
        return Root(self.base / f"h{number}")

    def data(self, number: int) -> Path:
        return self.root(number).service("postgresql") / "data" / "pgdata"

    def get_id(self, number: int) -> str:
        return str(self.hosts[number].send_command("sup status")["member_id"])

    def read_log(self, number: int, hook: str) -> str:
        return (self.root(number).service("postgresql") / f"logs/{hook}.log").read_text()

    def run(self, number: int, *arguments: str, code: int = 0) -> None:
        result = stead(*arguments, env={"STEAD_ROOT": str(self.root(number).path)})
        assert result.code == code, result

    def boot(self, number: int) -> RealSupervisor:
        ring = (
            f"--listen-gossip=127.0.0.1:{self.gossip[number]}",
            f"--peer=127.0.0.1:{self.gossip[number - 1]}",
            "--network=local",
        )
        host = ("--sys-ip-address=127.0.0.1", "--service-max-backoff-period=10", "--http-disable")
        return self.stack.enter_context(
            run_supervisor(self.root(number), *ring, *host, within=get_unprivileged_prefix())
        )

    def crash(self, number: int) -> None:
        """Kill all processes of a host, as if the machine had failed."""
        for process in self.freeze(number):
            with suppress(psutil.NoSuchProcess):
                process.kill()
        self.hosts[number].process.wait(timeout=20)

    def freeze(self, number: int) -> set[psutil.Process]:
        holder, frozen = psutil.Process(self.hosts[number].process.pid), set[psutil.Process]()
        while running := {holder, *holder.children(recursive=True)} - frozen:
            for process in running:
                with suppress(psutil.NoSuchProcess):
                    process.suspend()
            frozen |= running
        return frozen

    def declare_electorate(self) -> None:
        self.until(
            "all hosts see each other",
            lambda: all(
                host.send_command("ring status")["counts"]["alive"] == 3 for host in self.hosts
            ),
        )
        self.run(0, "lease", "electorate", GROUP, *map(self.get_id, range(3)))

    def load(self, number: int) -> None:
        self.run(
            number, "svc", "load", "acme/postgresql", "--topology=leader", "--strategy=rolling"
        )

    def start(self) -> int:
        """Apply a host file on all empty hosts at once, and return the leader."""
        self.declare_electorate()
        spec = {"ident": "acme/postgresql", "topology": "leader", "update_strategy": "rolling"}
        (file := self.base / "host.toml").write_text(dumps({"service": {"postgresql": spec}}))
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda n: self.run(n, "apply", str(file), "--wait=120"), range(3)))
        return self.wait_for_new_leader(-1)

    def sql(self, number: int, text: str) -> str:
        """Run SQL as the application user, and return its output, which is empty on failure."""
        dsn = (
            f"host=127.0.0.1 port={self.ports[number]} user=shop password=one dbname=shop "
            "connect_timeout=3"
        )
        return subprocess.run(
            [PROGRAMS / "psql", "-XAtq", dsn, "-c", text],
            capture_output=True,
            text=True,
            check=False,
        ).stdout.strip()

    def administer(self, number: int, *statements: str) -> None:
        """Run SQL as the superuser."""
        dsn = f"host=/proc/self/cwd port={self.ports[number]} user=postgres dbname=shop"
        psql = [*get_unprivileged_prefix(), PROGRAMS / "psql", "-Xq", "-vON_ERROR_STOP=1", dsn]
        subprocess.run(
            psql, input=";".join(statements), text=True, cwd=self.data(number), check=True
        )

    def leader(self) -> int | None:
        """Return the host that accepts writes, or None unless there is exactly one."""
        primaries = [
            number for number in range(3) if self.sql(number, "SELECT pg_is_in_recovery()") == "f"
        ]
        return primaries[0] if len(primaries) == 1 else None

    def until(self, description: str, condition: Callable[[], object]) -> None:
        until(
            description,
            condition,
            within_s=120,  # One step can include several elections and retries of hooks.
            retry_on=(UnavailableError, FileNotFoundError),
            interval_s=0.5,  # Most conditions start several psql processes.
            details=lambda: "\n".join(
                f"host {number}:\n{host.log()[-4000:]}" for number, host in enumerate(self.hosts)
            ),
        )

    def wait_for_sum(self, total: int) -> None:
        def is_replicated() -> bool:
            return all(
                self.hosts[number].service_status("postgresql")["state"] == "ready"
                and self.sql(number, "SELECT sum(n) FROM t") == str(total)
                for number in range(3)
            )

        self.until(f"all members are ready and have the sum {total}", is_replicated)

    def wait_for_standbys(self, leader: int) -> None:
        note = self.root(leader).service("postgresql") / "var/leader-note"
        members = " ".join(sorted(map(self.get_id, range(3))))
        claim = f"members={members}\ncopies=2\n"
        self.until("the standbys are on record", lambda: claim in note.read_text())

    def wait_for_new_leader(self, former: int) -> int:
        self.until("a new leader accepts writes", lambda: self.leader() not in (None, former))
        leader = self.leader()
        assert leader is not None
        return leader


@contextmanager
def start_cluster(base: Path, artifact: Path, **options: str) -> Iterator[Cluster]:
    """Yield a cluster in which host 0 leads, and the table `t` contains the single value 1."""
    with ExitStack() as stack:
        group = Cluster(base, [artifact], stack)
        first = group.hosts[0]
        first.load("acme/postgresql", wait_s=60)
        assert group.sql(0, CREATE_TABLE) == "1"
        group.declare_electorate()
        for host in group.hosts:
            host.load(
                "acme/postgresql", wait_s=0, force=host is first, topology="leader", **options
            )
        group.wait_for_sum(1)
        if (group.root(0).service("postgresql") / "config/standbys.sh").exists():
            group.wait_for_standbys(0)
        yield group


def has_vote(host: RealSupervisor, member_id: str) -> bool:
    """Return whether a majority still accepts a member's lease, as far as a host knows."""
    electors = host.send_command("lease status", group=GROUP)["electors"]
    return sum(member_id[:8] in str(elector["voted_for"]) for elector in electors) >= 2


@needs_postgresql
@pytest.mark.parametrize("seed", scale_seeds(range(4)))
def test_a_first_start_creates_one_database(tmp_path: Path, artifact: Path, seed: int) -> None:
    """The first leader loses its lease during initdb, just after it, or once it serves."""
    random = Random(seed)
    order, early = random.sample(range(3), 3), random.randint(1, 3)
    moment = random.choice(["data/pgdata*", "data/pgdata", "var/in-place"])
    with ExitStack() as stack:
        group = Cluster(tmp_path, [artifact], stack, "" if seed % 4 == 3 else SYNCHRONOUS)
        for number in order[:early]:
            group.load(number)
        group.declare_electorate()
        (founder,) = until(
            "a leader creates the database",
            lambda: [n for n in order if any(group.root(n).service("postgresql").glob(moment))],
            within_s=120,
        )
        with ExitStack() as fault:
            host, other = group.hosts[founder], group.hosts[founder - 1]
            founder_id = group.get_id(founder)
            if seed % 3 == 0:
                host.send_command("lease step-down", group=GROUP, wait_s=0)
            elif seed % 3 == 1:  # The hook and the server continue, as they do in a partition.
                supervisor = psutil.Process(host.send_command("sup status")["pid"])
                supervisor.suspend()
                fault.callback(supervisor.resume)
            else:
                group.crash(founder)
            for number in order[early:]:
                group.load(number)
            group.until("the first lease has ended", lambda: not has_vote(other, founder_id))
        is_unfinished = seed % 3 == 2 and not group.data(founder).exists()
        if seed % 3 == 2:
            group.hosts[founder] = group.boot(founder)

        create = "CREATE TABLE IF NOT EXISTS t AS SELECT 1 AS n; SELECT 1"
        group.until(
            "all members are ready, and one commits a write",
            lambda: (
                all(host.service_status("postgresql")["ready"] for host in group.hosts)
                and any(group.sql(number, create) for number in order)
            ),
        )
        group.wait_for_sum(1)
        query = "SELECT system_identifier FROM pg_control_system()"
        assert len({int(group.sql(number, query)) for number in order}) == 1
        creators = {n for n in order if "checksums are enabled" in group.read_log(n, "init")}
        if is_unfinished:
            # The founder deletes its unfinished directory, after which all hosts are empty again.
            assert len(creators - {founder}) <= 1
        else:
            assert creators == {founder}


@needs_postgresql
def test_followers_replicate_and_take_over_from_the_leader(tmp_path: Path, artifact: Path) -> None:
    """A step-down loses no write, a former leader rejoins, and an empty member never serves."""
    with start_cluster(tmp_path, artifact) as group:
        assert group.leader() == 0  # Only this host had data.

        acknowledged = 1 + step_down_during_writes(group)  # The table started with one row.
        leader = group.wait_for_new_leader(0)
        total = int(group.sql(leader, "SELECT sum(n) FROM t"))
        assert total >= acknowledged > 1
        assert group.sql(leader, "INSERT INTO t VALUES (2) RETURNING n") == "2"
        group.wait_for_sum(total + 2)
        group.wait_for_standbys(leader)

        # The next leader crashes, and rejoins after it has missed a write.
        group.crash(leader)
        lost, leader = leader, group.wait_for_new_leader(leader)
        assert group.sql(leader, "INSERT INTO t VALUES (4) RETURNING n") == "4"
        (group.data(lost) / f".s.PGSQL.{group.ports[lost]}.lock").write_text("")  # A power loss.
        group.hosts[lost] = group.boot(lost)
        group.wait_for_sum(total + 6)
        group.wait_for_standbys(leader)

        # All hosts restart, and the leader is elected again although it has lost its data.
        group.run(leader, "lease", "pin", GROUP, group.get_id(leader))
        followers = [number for number in range(3) if number != leader]
        for number in (leader, *followers):  # Otherwise, it might have the only copy of a commit.
            group.hosts[number].stop()
        shutil.rmtree(group.data(leader))
        offset = len(group.read_log(leader, "init"))
        group.hosts = [group.boot(number) for number in range(3)]
        group.until(
            "the leader refuses to start",
            lambda: "it has no data" in group.read_log(leader, "init")[offset:],
        )
        assert group.leader() is None
        group.run(leader, "lease", "pin", GROUP, "--none")
        group.wait_for_sum(total + 6)


def step_down_during_writes(group: Cluster) -> int:
    """Make host 0 step down, and return the number of writes that it acknowledged meanwhile."""

    def write_until_refused() -> int:
        insert = "INSERT INTO t VALUES (1) RETURNING n"
        return sum(1 for _ in takewhile(lambda _: group.sql(0, insert), range(5000)))

    # The former leader accepts writes until it stops.
    (group.root(0).service("postgresql") / "var/stop-slowly").touch()
    with ThreadPoolExecutor() as pool:
        writes = pool.submit(write_until_refused)
        group.hosts[0].send_command("lease step-down", group=GROUP, wait_s=60)
        return writes.result()


@needs_postgresql
def test_diverged_former_leader_rejoins_and_keeps_its_data(tmp_path: Path, artifact: Path) -> None:
    with start_cluster(tmp_path, artifact) as group:
        group.crash(0)
        leader = group.wait_for_new_leader(0)
        # Make the former leader diverge by starting it manually and writing to it.
        control = [*get_unprivileged_prefix(), PROGRAMS / "pg_ctl", "-w", "-s", "-D", group.data(0)]
        subprocess.run(
            [*control, "-l", tmp_path / "log", "-o", f"-p {group.ports[0]} -k .", "start"],
            check=True,
        )
        assert (
            group.sql(0, "INSERT INTO t SELECT generate_series(1, 1000) RETURNING 1").count("1")
            == 1000
        )
        subprocess.run([*control, "stop"], check=True)
        # A diverged server reports that it is streaming for a moment during each attempt.
        (group.data(0) / "postgresql.auto.conf").write_text("wal_retrieve_retry_interval = 50ms\n")
        (group.data(0) / "original").touch()
        aside = group.data(0).with_suffix(".diverged")
        (aside / "earlier").mkdir(parents=True)
        # The first copies fail, because the leader cannot read one of its files.
        obstacle = group.data(leader) / "unreadable"
        obstacle.touch(mode=0)
        group.hosts[0] = group.boot(0)
        group.until("a copy has failed", lambda: obstacle.name in group.read_log(0, "init"))
        assert (group.data(0) / "original").exists()
        assert (aside / "earlier").exists()

        obstacle.unlink()
        group.wait_for_sum(1)
        assert (aside / "original").exists()
        # Its successor had every acknowledged commit, which is not known of the earlier directory.
        assert (aside / "STEAD_DISPOSABLE").exists()
        (earlier,) = aside.parent.glob("pgdata.diverged.*/earlier")
        shutil.rmtree(earlier.parent)

        def is_reported() -> bool:
            incidents = group.hosts[leader].send_command("incident list")["incidents"]
            return "health warning" in str(incidents)

        group.until("an incident reports the old data", is_reported)
        assert group.hosts[0].service_status("postgresql")["health"] == "healthy"
        shutil.rmtree(aside)
        group.until("the incident is resolved", lambda: not is_reported())


@needs_postgresql
@pytest.mark.long
def test_outdated_data_is_replaced_but_another_database_is_not(
    tmp_path: Path, artifact: Path
) -> None:
    with start_cluster(tmp_path, artifact) as group:
        for host in group.hosts[1:]:
            host.send_command("stop", name="postgresql")
        advance = ("INSERT INTO t VALUES (1)", "SELECT pg_switch_wal()", "CHECKPOINT")
        group.administer(0, "ALTER SYSTEM SET wal_keep_size = 0", "SELECT pg_reload_conf()")
        group.administer(0, *advance * 3)
        shutil.rmtree(group.data(2))
        initdb = [*get_unprivileged_prefix(), PROGRAMS / "initdb", "-NU", "postgres", group.data(2)]
        subprocess.run(initdb, check=True, capture_output=True)
        (group.data(2) / "original").touch()
        for host in group.hosts[1:]:
            host.send_command("start", name="postgresql", wait_s=0)
        group.until("host 1 has rejoined", lambda: group.sql(1, "SELECT sum(n) FROM t") == "4")
        assert list(group.data(1).parent.glob("pgdata.*")) == []
        group.until("host 2 refuses", lambda: "system identifier" in group.read_log(2, "post-run"))
        assert (group.data(2) / "original").exists()
        assert not group.hosts[2].service_status("postgresql")["ready"]


def enable_synchronous_replication(group: Cluster) -> None:
    """Make commits wait even if there is no standby."""
    for number in range(3):
        with group.root(number).user_config("postgresql").open("a") as file:
            file.write(SYNCHRONOUS)
        (group.data(number) / "postgresql.auto.conf").write_text("wal_receiver_timeout = '8s'\n")
    for number in range(3):
        file = group.root(number).service("postgresql") / "config/postgresql.conf"
        group.until("the setting is applied", lambda file=file: "ANY 1" in file.read_text())
        os.kill(group.hosts[number].service_status("postgresql")["pid"], signal.SIGHUP)


@needs_postgresql
@pytest.mark.long
def test_a_lagging_follower_is_promoted_only_with_the_confirmed_commits(
    tmp_path: Path, artifact: Path
) -> None:
    """Host 2 misses a commit that host 1 confirmed, and must not lead until it has that commit.

    This holds even after the crashed leader has been removed with `ring depart`.
    """
    with start_cluster(tmp_path, artifact) as group:
        enable_synchronous_replication(group)
        _, confirming, lagging = group.hosts
        receiver = int(group.sql(2, "SELECT pid FROM pg_stat_wal_receiver"))
        os.kill(receiver, signal.SIGSTOP)
        group.until(
            "the lagging follower is unhealthy",
            lambda: lagging.service_status("postgresql")["health"] == "unhealthy",
        )
        assert group.sql(0, "SELECT count(*) FROM pg_stat_replication") == "1"
        assert group.sql(0, "INSERT INTO t VALUES (2) RETURNING n") == "2"

        confirming.send_command("stop", name="postgresql")
        lost, survivor = group.get_id(0), group.get_id(2)
        group.crash(0)
        os.kill(receiver, signal.SIGCONT)
        group.run(2, "ring", "depart", lost)
        group.run(2, "lease", "pin", GROUP, survivor, "--wait=0")
        group.until(
            "the pinned member has accepted or declined promotion",
            lambda: group.leader() == 2 or "accept-data-loss" in group.read_log(2, "reconfigure"),
        )
        # Host 2 has declined: there is no leader, and it still has only the first row.
        assert (group.leader(), group.sql(2, "SELECT sum(n) FROM t")) == (None, "1")

        confirming.send_command("start", name="postgresql", wait_s=0)
        assert group.wait_for_new_leader(0) == 2
        assert group.sql(2, "SELECT sum(n) FROM t") == "3"


@needs_postgresql
@pytest.mark.long
def test_a_former_leader_with_more_wal_does_not_replace_its_successor(
    tmp_path: Path, artifact: Path
) -> None:
    """Host 0 has many unreplicated writes, but lacks its successor's confirmed commit.

    It must decline promotion even when it is pinned.
    """
    with start_cluster(tmp_path, artifact) as group:
        enable_synchronous_replication(group)
        for host in group.hosts[1:]:
            host.send_command("stop", name="postgresql")
        group.sql(
            0, "SET synchronous_commit = local; INSERT INTO t SELECT generate_series(1, 9999)"
        )
        group.crash(0)
        for host in group.hosts[1:]:
            host.send_command("start", name="postgresql", wait_s=0)
        leader = group.wait_for_new_leader(0)
        group.until(
            "the new leader commits a write",
            lambda: group.sql(leader, "INSERT INTO t VALUES (2) RETURNING n"),
        )

        # Without space for a copy, the former leader keeps its data.
        full_disk = group.root(0).service("postgresql") / "data/full"
        full_disk.touch()
        group.hosts[0] = group.boot(0)
        group.until(
            "the former leader has failed to replicate",
            lambda: "disk space" in group.read_log(0, "post-run"),
        )
        # Even a brief stream would confirm the successor's commits up to this server's position.
        assert "started streaming" not in group.read_log(0, "run")
        group.run(1, "lease", "pin", GROUP, group.get_id(0))
        group.until("its successor has stepped down", lambda: group.leader() != leader)
        declined = group.root(0).service("postgresql") / "var/declined-term"
        group.until(
            "the pinned member has accepted or declined promotion",
            lambda: group.leader() == 0 or declined.exists(),
        )
        assert group.leader() is None
        group.run(1, "lease", "pin", GROUP, "--none")
        assert group.sql(group.wait_for_new_leader(0), "SELECT sum(n) FROM t") == "3"
        full_disk.unlink()
        group.wait_for_sum(3)


@needs_postgresql
@pytest.mark.long
def test_an_operator_can_promote_the_last_follower(tmp_path: Path, artifact: Path) -> None:
    with start_cluster(tmp_path, artifact) as group:
        enable_synchronous_replication(group)
        group.hosts[1].send_command("stop", name="postgresql")
        group.crash(0)
        group.until(
            "the last follower declines promotion",
            lambda: "accept-data-loss" in group.read_log(2, "reconfigure"),
        )
        (group.root(2).service("postgresql") / "var/accept-data-loss").touch()
        assert group.wait_for_new_leader(0) == 2


@needs_postgresql
@pytest.mark.network
def test_the_server_from_conda_forge_opens_existing_data(tmp_path: Path, artifact: Path) -> None:
    """Earlier packages compiled PostgreSQL 15, and recorded no collation library."""
    if PROGRAMS.parent.name != "15":
        pytest.skip("this host's PostgreSQL is not version 15")
    workshop = Workshop(tmp_path)
    root, port = workshop.root, free_port()
    InstalledTree(root).install(artifact, workshop.keys.public)
    root.user_config("postgresql").parent.mkdir(parents=True)
    root.user_config("postgresql").write_text(f'port = {port}\naccounts.shop.password = "one"\n')
    psql = [PROGRAMS / "psql", "-XAtq", f"postgresql://shop:one@127.0.0.1:{port}/shop", "-c"]
    with run_supervisor(root, "--http-disable", within=get_unprivileged_prefix()) as host:
        host.send_command("load", ident="acme/postgresql", wait_s=120)
        fill = "CREATE TABLE names (name text PRIMARY KEY); INSERT INTO names VALUES ('ä'), ('B')"
        subprocess.run([*psql, fill], check=True)
        package = install_archives(build_plan("postgresql"), root, workshop.keys)
        host.send_command("load", ident="acme/postgresql", force=True, wait_s=120)
        assert host.service_status("postgresql")["release"] == str(package.ident)
        read = "SET enable_seqscan = off; SELECT name FROM names WHERE name > 'a'"
        assert subprocess.check_output([*psql, read], text=True) == "ä\n"


@needs_postgresql
@pytest.mark.network
def test_a_backup_is_restored_into_empty_hosts(tmp_path: Path) -> None:
    repository, archives = tmp_path / "repository", build_plan("postgresql")
    job = ("svc", "run-once", "postgresql", "--process=backup")
    settings = {"repository": str(repository), "password": "it's safe", "keep_last": 1}
    settings |= {"keep_daily": 0, "keep_weekly": 0, "keep_monthly": 0}

    def list_snapshots() -> list[Path]:
        return list(repository.glob("snapshots/*"))

    with ExitStack() as stack:
        group = Cluster(
            tmp_path / "lost", archives, stack, SYNCHRONOUS + dumps({"backup": settings})
        )
        leader = group.start()
        group.sql(leader, CREATE_TABLE)
        group.run(leader, *job)
        (first,) = list_snapshots()
        group.sql(leader, "INSERT INTO t VALUES (2)")
        group.run(leader, *job)  # No backup is due.
        assert list_snapshots() == [first]
        group.run(leader, *job, "--", "now")
        (second,) = list_snapshots()
        assert second != first

        # A backup that fails its restore test is reported, and does not replace the good one.
        table = group.sql(leader, "CREATE TABLE lost (n int); SELECT pg_relation_filepath('lost')")
        group.administer(leader, "INSERT INTO t VALUES (4)", "CHECKPOINT")
        (group.data(leader) / table).unlink()
        group.run(leader, *job, "--", "now", code=1)
        assert len(list_snapshots()) == 2
        group.until(
            "it is reported",
            lambda: "job failed" in str(group.hosts[leader].send_command("incident list")),
        )
        assert not group.data(leader).with_name("backup.tmp").exists()

    with ExitStack() as stack:
        config = SYNCHRONOUS + dumps({"backup": settings | {"restore": "latest"}})
        group = Cluster(tmp_path / "new", archives, stack, config)
        leader = group.start()
        group.sql(leader, "INSERT INTO t VALUES (8)")
        group.wait_for_sum(11)

        # Another database needs no repository, and may not use this one.
        user_config = group.root(0).user_config("other")
        user_config.parent.mkdir(parents=True)
        user_config.write_text(f"port = {free_port()}")
        group.run(0, "svc", "load", "acme/postgresql", "--name=other", "--wait=120")
        group.run(0, "svc", "run-once", "other", "--process=backup")
        pid, before = group.hosts[0].service_status("other")["pid"], list_snapshots()
        group.run(0, "config", "apply", "other", *(f"backup.{k}={v}" for k, v in settings.items()))
        group.run(0, "svc", "run-once", "other", "--process=backup", code=1)
        assert (group.hosts[0].service_status("other")["pid"], list_snapshots()) == (pid, before)


@needs_postgresql
@pytest.mark.long
def test_a_cluster_of_the_released_plan_rolls_to_this_one(tmp_path: Path, artifact: Path) -> None:
    archive = subprocess.run(
        [*GIT, "archive", "9d43c1ec", "plans/postgresql"], capture_output=True, check=False
    )
    if archive.returncode != 0:
        pytest.skip("this checkout does not have the history up to 9d43c1ec")
    subprocess.run(["tar", "-xC", tmp_path], input=archive.stdout, check=True)
    released = build_with_host_binaries(tmp_path / "plans/postgresql", release="20260101000001")
    with start_cluster(tmp_path, released, strategy="rolling") as group:
        enable_synchronous_replication(group)
        for number in range(3):
            package = install_archives([artifact], group.root(number), Workshop(tmp_path).keys)
        group.run(0, "rollout", "start", GROUP, f"--release={package.ident}", "--wait=200")
        assert group.sql(group.wait_for_new_leader(0), "INSERT INTO t VALUES (2) RETURNING n")
        group.wait_for_sum(3)
        for number, host in enumerate(group.hosts):
            assert host.service_status("postgresql")["release"] == str(package.ident)
            assert list(group.data(number).parent.glob("pgdata.*")) == []


@needs_postgresql
@pytest.mark.long
def test_a_reused_timeline_number_does_not_hide_a_divergence(
    tmp_path: Path, artifact: Path
) -> None:
    """Host 2 is made to look like a leader that was lost before it had a follower."""
    with start_cluster(tmp_path, artifact) as group:
        enable_synchronous_replication(group)
        term = group.hosts[0].send_command("lease status", group=GROUP)["token"] + 1
        comment = f"COMMENT ON ROLE replication IS 'term {term}'"
        group.administer(2, "SELECT pg_promote()", "SET synchronous_commit = local", comment)
        group.hosts[2].send_command("stop", name="postgresql")
        group.until(
            "no later leader can get that term",
            lambda: (
                group.hosts[1].send_command("lease status", group=GROUP)["electors"][1]["promised"]
                >= term
            ),
        )
        group.run(0, "lease", "step-down", GROUP)
        group.until("host 1 commits", lambda: group.sql(1, "INSERT INTO t VALUES (2) RETURNING n"))
        group.administer(1, "SELECT pg_switch_wal()")  # Its location is now beyond that of host 2.
        group.hosts[2].send_command("start", name="postgresql", wait_s=0)
        group.wait_for_sum(3)
        assert (group.data(2).with_suffix(".diverged") / "STEAD_DISPOSABLE").exists()


@needs_postgresql
@pytest.mark.long
def test_followers_start_with_a_lower_connection_limit(tmp_path: Path, artifact: Path) -> None:
    with start_cluster(tmp_path, artifact) as group:
        group.run(0, "lease", "pin", GROUP, group.get_id(0))
        for number, limit in ((1, "100"), (0, "50")):
            before = group.hosts[number].service_status("postgresql")["pid"]
            with group.root(number).user_config("postgresql").open("a") as file:
                file.write("[settings]\nmax_connections = 50\n")
            group.until(
                "the server has restarted",
                lambda n=number, pid=before: (
                    group.hosts[n].service_status("postgresql")["pid"] != pid
                ),
            )
            group.wait_for_sum(1)
            assert group.sql(number, "SHOW max_connections") == limit

        def reports_higher_limit(number: int) -> bool:
            return "max_connections = 100" in str(group.hosts[number].service_status("postgresql"))

        group.until("the follower uses it", lambda: group.sql(1, "SHOW max_connections") == "50")
        assert not reports_higher_limit(0)

        # The next leader still has the higher limit, so host 0 must raise its own again.
        group.run(0, "lease", "pin", GROUP, group.get_id(2))
        group.until("host 2 commits", lambda: group.sql(2, "INSERT INTO t VALUES (2) RETURNING n"))
        group.wait_for_sum(3)

        group.run(0, "lease", "pin", GROUP, group.get_id(0))
        group.until("the leader reports its higher limit", lambda: reports_higher_limit(0))

        for number in (1, 2):  # Host 2 has only the default, which nobody has chosen.
            group.administer(number, "ALTER SYSTEM SET max_connections = 300")
        group.until(
            "the override is reported",
            lambda: "ALTER SYSTEM" in str(group.hosts[1].service_status("postgresql")),
        )
        assert "ALTER SYSTEM" not in str(group.hosts[2].service_status("postgresql"))
