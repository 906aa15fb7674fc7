"""Run rollouts on real supervisors, inject a random fault into each, and count safety violations.

    python benchmarks/rollouts.py --count 100 --members 9 --seed 1
    python benchmarks/rollouts.py --promotions 7

Each rollout deploys a good or faulty release or configuration. A faulty release crashes, never
becomes ready, becomes unhealthy or hangs. During the rollout, the benchmark may kill a supervisor
(of the updating member, the proposer or a random member), kill a service, or pause a supervisor for
a few seconds. These are violations:

- The rollout makes more than one member unavailable at a time. A killed service does not count.
- More than one member starts updating to a faulty target.
- A release that was not rolled out successfully still runs somewhere at the end.
- A good target does not complete although no fault was injected.

A rollout is stuck if it is still open after 20 s per member, or three minutes if that is longer.
The program prints one line per rollout, with the reason if a good target did not complete. It exits
with 1 if there was a violation or a stuck rollout.

With `--promotions`, no faults are injected. Releases of an HTTP service are promoted in a depot and
rolled out to three hosts with default settings. The program prints the time from the start of
`stead pkg promote`, also relative to the sum of the hosts' health-check periods.
"""

from __future__ import annotations

import argparse
import os
import random
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import datetime
from pathlib import Path
from statistics import median
from typing import Any

PROJECT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(PROJECT))

from benchmarks.quick import parse_arguments  # noqa: E402  sys.path must be set first.
from benchmarks.report.figure import RATIO, record  # noqa: E402
from builder.execution.orphan_reaper import iter_descendants, list_children, reap_orphans  # noqa: E402
from hart.ident import Ident  # noqa: E402
from hart.root import Root  # noqa: E402
from steadlib.errors import SteadError, UnavailableError  # noqa: E402
from supervisor.base import clock  # noqa: E402
from tests.support.fleet.fleet import GROUP, Fleet, fleet  # noqa: E402
from tests.support.fleet.web_service import assign_port, install_web_release  # noqa: E402
from tests.support.ports import free_port  # noqa: E402
from tests.support.supervisor.real_depot import TestDepot, depot  # noqa: E402
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor  # noqa: E402

# The deadline for updating one member. It grows once there are more members per core than this.
DEADLINE_S, MEMBERS_PER_CORE = 6.0, 5
STUCK_S = 20.0  # Per member, counting at least nine members.
# An empty entry is a good release. It is repeated to make good releases more likely.
RELEASE_BEHAVIORS: tuple[dict[str, Any], ...] = (
    {},
    {},
    {},
    {"fails": "crash"},
    {"fails": "never ready"},
    {"fails": "sickens", "after_s": 0.5},
    {"fails": "hangs"},
)
# One member's drain, stop, start and health-check period, as in tests/support/fleet/web_service.py
# and `rollout_policy`.
IDEAL_MEMBER_UPDATE_S = 2.0 + 0.05 + 0.2 + 1.0
# For --promotions: the host count, the default --min-healthy-time, and the longest pause.
HOSTS, MIN_HEALTHY_S, PAUSE_S = 3, 10.0, 12.0
ACTIVE_STEPS = ("switching", "failing", "reverting")
EXIT_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)


def rollout_policy(members: int) -> dict[str, Any]:
    """Return the rollout policy, with a deadline that grows with the number of members.

    All members share this machine, and each processes every step of the others.
    """
    crowding = max(1.0, members / (MEMBERS_PER_CORE * len(os.sched_getaffinity(0))))
    return {"min_healthy_time": "1s", "deadline": f"{round(DEADLINE_S * crowding)}s"}


@contextmanager
def hosts_directory() -> Iterator[Path]:
    """Yield a temporary directory, and stop all child processes on exit or on a signal."""

    def handle_signal(number: int, _: object) -> None:
        for exit_signal in EXIT_SIGNALS:
            # `timeout` sends two signals, and the second must not interrupt the cleanup.
            signal.signal(exit_signal, signal.SIG_IGN)
        stop_hosts()
        sys.exit(128 + number)

    for exit_signal in EXIT_SIGNALS:
        signal.signal(exit_signal, handle_signal)
    with tempfile.TemporaryDirectory() as directory, reap_orphans():
        yield Path(directory)


def stop_hosts() -> None:
    """Send SIGTERM to all holders at once, because each takes seconds to drain its service.

    SIGCONT goes first, in case a fault has left a supervisor paused.
    """
    for number, pids in (
        (signal.SIGCONT, [*iter_descendants(os.getpid())]),
        (signal.SIGTERM, list_children()),
    ):
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, number)


def measure_promotions(count: int, *, quick: bool) -> None:
    """Promote `count` releases, and print the time to the first start and to completion."""
    min_healthy_s, pause_s = (1.0, 1.0) if quick else (MIN_HEALTHY_S, PAUSE_S)
    # A fixed seed makes the pauses reproducible.
    rng, first_start_times_s, duration_ratios = random.Random(1), list[float](), list[float]()  # noqa: S311
    with (
        hosts_directory() as directory,
        depot(directory / "depot") as test_depot,
        ExitStack() as stack,
    ):
        test_depot.stead("pkg", "promote", publish(test_depot, 0), "stable")
        hosts = start_promotion_hosts(stack, directory, test_depot, min_healthy_s)
        for number in range(1, count + 1):
            release = publish(test_depot, number)
            time.sleep(rng.uniform(pause_s / 6, pause_s))
            start_time = clock.wall()
            test_depot.stead("pkg", "promote", release, "stable")
            wait_for_rollout(hosts[0], release)
            duration_ratios.append((clock.wall() - start_time) / (HOSTS * min_healthy_s))
            first_start_times_s.append(min(started_at(host, number) for host in hosts) - start_time)
            print(
                f"{number:4d}  first start after {first_start_times_s[-1]:.2f} s, done after "
                f"{duration_ratios[-1]:.3f} times the sum of the health-check periods",
                flush=True,
            )
    record(
        "Time from a promotion until the first host starts the release",
        first_start_times_s,
        "s",
        at_most=2,
    )
    record(
        f"Rollout time on {HOSTS} hosts relative to the sum of their health-check periods",
        duration_ratios,
        RATIO,
        at_most=1.15,
    )
    print(
        f"time from the promotion to the first start: median {median(first_start_times_s):.2f} s, "
        f"{min(first_start_times_s):.2f} to {max(first_start_times_s):.2f} s"
    )
    ratios = (
        f"median {median(duration_ratios):.2f}, {min(duration_ratios):.2f} to "
        f"{max(duration_ratios):.2f}"
    )
    print(
        f"rollout time on {HOSTS} hosts relative to the sum of the health-check periods: {ratios}"
    )


def start_promotion_hosts(
    stack: ExitStack, directory: Path, test_depot: TestDepot, min_healthy_s: float
) -> list[RealSupervisor]:
    """Start a ring whose hosts run the service and update it from the depot."""
    ports, hosts = [free_port() for _ in range(HOSTS)], list[RealSupervisor]()
    for number, port in enumerate(ports):
        root = Root(directory / f"h{number}")
        test_depot.install_key_in(root)
        assign_port(root, free_port())
        ring_options = [
            f"--listen-gossip=127.0.0.1:{port}",
            f"--peer=127.0.0.1:{ports[0 if number else 1]}",
            "--http-disable",
        ]
        hosts.append(
            stack.enter_context(run_supervisor(root, *ring_options, f"--url={test_depot.url}"))
        )
    for host in hosts:
        host.until(
            "the ring is complete",
            lambda host=host: host.send_command("ring status")["counts"]["alive"] == HOSTS,
        )
        host.load(
            "t/web",
            strategy="rolling",
            url=test_depot.url,
            policy={"min_healthy_time": f"{min_healthy_s:g}s"},
        )
    return hosts


def wait_for_rollout(host: RealSupervisor, release: str) -> None:
    """Wait until `host` reports that the rollout of `release` has finished."""
    while True:
        status = host.send_command("deploy status", group=GROUP)
        if not status["open"] and release in str(status["to"]):
            return
        time.sleep(0.1)


def publish(test_depot: TestDepot, number: int) -> str:
    """Upload a release of the service with the default drain settings, and return its ident."""
    release = install_web_release(test_depot.build_root, number)
    package = test_depot.build_root.package(Ident.parse(release))
    settings = package / "service.toml"
    settings.write_text(settings.read_text().replace("[drain]\nwait_s = 2\n", ""))
    (package / "RELOCATABLE").write_text("yes\n")
    test_depot.upload(Ident.parse(release), "unstable")
    return release


def started_at(host: RealSupervisor, number: int) -> float:
    """Return the Unix time at which release `number` wrote its first log line on a host."""
    log = (host.root.service("web") / "logs" / "run.log").read_text()
    line = next(line for line in log.splitlines() if f" web {number} says " in line)
    return datetime.fromisoformat(line.split()[0]).timestamp()


class RolloutRunner:
    """A runner for random rollouts on one fleet, which collects violations and stuck rollouts."""

    def __init__(self, cluster: Fleet, rng: random.Random) -> None:
        self.cluster, self.rng = cluster, rng
        self.release_number = 1
        self.violations: list[str] = []
        self.stuck: list[str] = []
        self.last_good_release = ""
        self.last_reason = ""  # The reason for the result of the most recent rollout.
        # The duration of each undisturbed good rollout, as a multiple of the ideal duration.
        self.overheads: list[float] = []

    def run_rollout(self, index: int) -> str:
        """Run one random rollout with a random fault, and return a summary of the outcome."""
        cluster, rng = self.cluster, self.rng
        self.release_number += 1
        rollout_kind, target = "release", ""
        behavior = rng.choice(RELEASE_BEHAVIORS)
        is_faulty = bool(behavior)
        host = rng.choice(cluster.members)
        if rng.random() < 0.25:
            behavior = {}
            rollout_kind, is_faulty = "configuration", rng.random() < 0.4
            text = f'word = "w{self.release_number}"\npoison = {"true" if is_faulty else "false"}\n'
            response = self.send_with_retries(
                lambda: host.send_command(
                    "config apply", group=GROUP, body=text.encode(), by="rollouts", wait_s=0
                )
            )
            target_label = f"configuration {response['version']}" if response else ""
        else:
            target = cluster.install_release(self.release_number, **behavior)
            response = self.send_with_retries(
                lambda: host.send_command(
                    "deploy start", group=GROUP, release=target, by="rollouts"
                )
            )
            target_label = target
        if response is None:
            return "not begun"
        start_time = time.monotonic()
        fault = self.inject_fault(host)
        result = self.wait_for_result(index, target_label, bad=is_faulty)
        if result == "done" and target:
            self.last_good_release = target
        elif (
            result != "stuck"
            and target
            and any(release == target[-4:] for release in self.get_running_releases())
        ):
            self.violations.append(
                f"{index}: the result is {result}, but a host still runs {target}: "
                f"{self.get_running_releases()}"
            )
        elapsed_s = time.monotonic() - start_time
        if result == "done" and target and fault == "nothing":
            self.overheads.append(elapsed_s / (len(cluster.members) * IDEAL_MEMBER_UPDATE_S))
        cause = f": {self.last_reason}" if not is_faulty and result not in ("done", "stuck") else ""
        if cause and fault == "nothing":
            self.violations.append(
                f"{index}: the rollout of a working target without faults ended as {result}{cause}"
            )
        return (
            f"{rollout_kind} {behavior.get('fails') or ('bad' if is_faulty else 'good')}, {fault}: "
            f"{result} after {elapsed_s:.1f} s{cause}"
        )

    def send_with_retries(self, send: Any) -> Any:
        """Return a command's response, or None on failure. Retry while the supervisor is down."""
        for _ in range(50):
            try:
                return send()
            except SteadError as error:
                if error.exit_code != UnavailableError.exit_code:
                    self.violations.append(f"refused: {error}")
                    return None
                time.sleep(0.2)
        return None

    def inject_fault(self, proposer: RealSupervisor) -> str:
        """Inject a random fault after a random delay, and return its kind."""
        rng, cluster = self.rng, self.cluster
        time.sleep(rng.uniform(0.2, 6.0))
        kind = rng.choice(
            ["nothing", "updating member", "proposer", "any member", "service", "stopped"]
        )
        host = rng.choice(cluster.members)
        with suppress(SteadError, OSError, LookupError):
            if kind == "updating member":
                host = cluster.find_member(cluster.get_updating_host())
            elif kind == "proposer":
                host = proposer
            if kind == "service":
                if pid := host.service_status("web")["pid"]:  # There is no PID during a restart.
                    os.kill(pid, signal.SIGKILL)
            elif kind == "stopped":
                pid = host.send_command("sup status")["pid"]
                os.kill(pid, signal.SIGSTOP)
                time.sleep(rng.uniform(0.5, 4.0))
                os.kill(pid, signal.SIGCONT)
            elif kind != "nothing":
                os.kill(host.send_command("sup status")["pid"], signal.SIGKILL)
        return kind

    def wait_for_result(self, index: int, target_label: str, *, bad: bool) -> str:
        """Poll the rollout until it finishes, recording violations, and return its result."""
        started_hosts: set[str] = set()
        deadline = time.monotonic() + STUCK_S * max(9, len(self.cluster.members))
        while time.monotonic() < deadline:
            time.sleep(0.05)
            with suppress(SteadError):
                status = self.cluster.status()
                if target_label not in str(status.get("to")) or status["to"] == status["from"]:
                    continue  # The observing host has not learned of this rollout yet.
                active = [row["host"] for row in status["rows"] if row["step"] in ACTIVE_STEPS]
                if (
                    len(active) > 1
                    and len(confirmed_active := [name for name in active if self.is_active(name)])
                    > 1
                ):
                    self.violations.append(
                        f"{index}: {', '.join(confirmed_active)} were updating at the same time"
                    )
                started_hosts |= {
                    row["host"]
                    for row in status["rows"]
                    if row["step"]
                    in ("switching", "failing", "failed", "done", "sick", "reverting")
                }
                if not status["open"]:
                    if bad and len(started_hosts) > 1:
                        self.violations.append(
                            f"{index}: a faulty target was started on {len(started_hosts)} "
                            f"members: {sorted(started_hosts)}; {self.describe_recent_rollouts()}"
                        )
                    self.last_reason = str(status.get("because"))
                    return str(status["result"])
        self.stuck.append(f"{index}: {self.cluster.format_status()}")
        return "stuck"

    def is_active(self, name: str) -> bool:
        """Ask a member itself whether it is updating, because gossip about it may be stale."""
        with suppress(SteadError, LookupError):
            rows = self.cluster.find_member(name).send_command("deploy status", group=GROUP)["rows"]
            return any(row["host"] == name and row["step"] in ACTIVE_STEPS for row in rows)
        return False

    def describe_recent_rollouts(self) -> str:
        """Describe the last three rollouts, to help diagnose a violation."""
        with suppress(SteadError):
            rows = self.cluster.watcher.send_command("deploy history", group=GROUP)["rows"][:3]
            return "; ".join(
                f"{row['result']} to {row['to']} by {row['by']} ({row['why']})" for row in rows
            )
        return "?"

    def get_running_releases(self) -> list[str]:
        """Return the release that each member runs, retrying until all of them respond."""
        for _ in range(100):
            with suppress(SteadError):
                return self.cluster.releases()
            time.sleep(0.2)
        return []


def main() -> int:
    parser = argparse.ArgumentParser(
        description="Run rollouts and inject a random fault into each."
    )
    parser.add_argument("--count", type=int, default=20)
    parser.add_argument("--members", type=int, default=9)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--promotions", type=int, metavar="N", help="only measure the rollout time of N promotions"
    )
    args = parse_arguments(parser, count=1, members=2)
    if args.promotions:
        measure_promotions(1 if args.quick else args.promotions, quick=args.quick)
        return 0
    start_time = time.monotonic()
    with (
        hosts_directory() as directory,
        fleet(directory, args.members, **rollout_policy(args.members)) as cluster,
        ExitStack() as stack,
    ):
        stack.callback(stop_hosts)
        # Reproducible runs.
        rollouts = RolloutRunner(cluster, random.Random(args.seed))  # noqa: S311
        printed_count = 0
        for index in range(args.count):
            print(f"{index + 1:4d}  {rollouts.run_rollout(index + 1)}", flush=True)
            problems = [*rollouts.violations, *rollouts.stuck]
            print(
                *(f"      {problem}" for problem in problems[printed_count:]),
                sep="\n",
                end="\n" if problems[printed_count:] else "",
                flush=True,
            )
            printed_count = len(problems)
        with suppress(SteadError):
            rows = cluster.watcher.send_command("deploy history", group=GROUP)["rows"]
            if rollouts.overheads:
                print(
                    f"working releases without faults took at most {max(rollouts.overheads):.2f} "
                    "times the sum of their steps"
                )
            print(
                f"follow-ups among the last {len(rows)} changes: "
                f"{sum(row['by'] == 'stead' for row in rows)}"
            )
        print(
            f"{args.count} rollouts over {args.members} members in "
            f"{time.monotonic() - start_time:.0f} s: violations {len(rollouts.violations)}, stuck "
            f"{len(rollouts.stuck)}"
        )
        return int(bool(rollouts.violations or rollouts.stuck))


if __name__ == "__main__":
    sys.exit(main())
