"""Compare Stead with runit, s6 and supervisord: restart latency, memory use and idle CPU use.

    apt-get install runit s6 supervisor     (missing ones are skipped and reported)
    python benchmarks/supervisors.py [--json] [--kills N] [--services N] [--idle SECONDS]
        [--periods N]

Each supervisor uses its default settings and runs the same services: a shell script that writes its
PID and executes `sleep`. A service is killed only after more than ten seconds of uptime, because
all supervisors delay the restart of a service that exits early. The restart latency runs from
SIGKILL until a new process has written its PID. The supervisors are measured alternately, so that
load on the machine affects all of them.

Memory is the proportional set size (PSS) of all supervising processes, so shared pages count once.
Stead keeps a rotated log for each service. runit and s6 need an extra process per service for that,
so they are measured both with and without it.

CPU time includes all threads and exited child processes. While it is measured, Stead is in a ring
with two other members that have no ring key and no services. They stop before memory is measured,
because they would share pages. Stead's first period is reported separately, because it checks the
depot for a new release within a minute of loading a service, and then only hourly.

A missed goal does not make the benchmark fail, because the machine may simply be busy.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Protocol

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, format_sides, record
from hart.root import Root
from hart.target import host_target
from steadlib.errors import UnavailableError
from steadlib.linux import procfs
from supervisor.base.control import client
from supervisor.model.settings import Settings

STEAD = str(Path(sys.executable).with_name("stead"))
MIN_UPTIME_S = 11.0  # Stead restarts immediately after 10 s of uptime, and the others after 1 s.
DEADLINE_S = 60.0
OTHER_IDLE_S = 5.0  # A short period is enough, as the other supervisors have no periodic tasks.
SMALL_SERVICE_COUNT = 15  # The number of services in a second, smaller series of restarts.
RING_SIZE = 3
RUN_SCRIPT = "#!/bin/sh\necho $$ > {file}\nexec sleep 100000\n"
SUPERVISORD_CONFIG = (
    "[supervisord]\nnodaemon=true\nlogfile={top}/log\npidfile={top}/pid\nchildlogdir={top}\n"
)
SUPERVISORD_PROGRAM = "[program:s{number}]\ncommand={top}/s{number}/run\nautorestart=true\n"


class ProcessSupervisor(Protocol):
    """A running process supervisor under comparison, with its services."""

    def pid_file(self, number: int) -> Path: ...
    def supervisor_pids(self) -> list[int]: ...


def read_pid_file(path: Path) -> int | None:
    try:
        return int(path.read_text())
    except OSError, ValueError:
        return None


def wait_until(condition: Callable[[], bool], description: str) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out after {DEADLINE_S:g} s waiting until {description}")
        time.sleep(0.0003)


def measure_restart_s(path: Path) -> float:
    """Kill the service with this PID file, and return the seconds until it has restarted."""
    old_pid = read_pid_file(path)
    assert old_pid is not None
    started_at = time.monotonic()
    os.kill(old_pid, signal.SIGKILL)
    wait_until(lambda: read_pid_file(path) not in (old_pid, None), f"{path} is written again")
    return time.monotonic() - started_at


class Stead:
    """A Stead supervisor with its own root and the services `s0`, `s1`, and so on."""

    run_script = RUN_SCRIPT

    def __init__(self, directory: Path, services: int) -> None:
        self.root = Root(directory / "root")
        self.settings = Settings(root=self.root)
        for number in range(services):
            self._install_service(number)
        environ = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        with (directory / "log").open("wb") as log:
            command = [
                STEAD,
                "sup",
                "run",
                f"--root={self.root.path}",
                "--listen-gossip=127.0.0.1:0",
                "--listen-http=127.0.0.1:0",
            ]
            self.process = subprocess.Popen(
                command, stdout=log, stderr=log, env=environ, start_new_session=True
            )
        wait_until(lambda: self.send_command("sup status") is not None, "the supervisor responds")
        for number in range(services):
            self.send_command("load", ident=f"t/s{number}", options={}, wait_s=0)
        wait_until(
            lambda: all(read_pid_file(self.pid_file(number)) for number in range(services)),
            "all services run",
        )

    def _install_service(self, number: int) -> None:
        ident = f"t/s{number}/1.0/20260101000000"
        package = self.root.path / "pkgs" / ident
        (package / "hooks").mkdir(parents=True)
        (package / "IDENT").write_text(f"{ident}\n")
        (package / "TARGET").write_text(f"{host_target()}\n")
        (package / "BUILD_ROOT").write_text(f"{self.root.path}\n")
        (package / "hooks" / "run").write_text(self.run_script.format(file=self.pid_file(number)))

    def pid_file(self, number: int) -> Path:
        return self.root.service(f"s{number}") / "data" / "up"

    def supervisor_pids(self) -> list[int]:
        facts = self.send_command("sup status")
        return [facts["holder_pid"], facts["pid"]]

    def send_command(self, command: str, **fields: Any) -> Any:
        try:
            return client.send_raw(
                self.settings.control_socket, {"command": command, **fields}, lambda _: None
            )
        except UnavailableError:
            if command != "sup status":
                raise
            return None

    def count_alive_members(self) -> int:
        """Return the number of live ring members, including this supervisor."""
        return sum(
            member["health"] == "alive" for member in self.send_command("ring members")["rows"]
        )

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()


class OtherSupervisor:
    """A running runit, s6 or supervisord with the same services as `Stead`.

    A name such as "runit + svlogd" adds a logger process to each service.
    """

    def __init__(self, name: str, service_dir: Path, services: int) -> None:
        self.directory = service_dir
        program, _, logger = name.partition(" + ")
        for number in range(services):
            self._install_service(number, logger)
        command = {
            "runit": ["runsvdir", str(service_dir)],
            "s6": ["s6-svscan", "-c", "500", str(service_dir)],
        }.get(program)
        if command is None:
            (service_dir / "conf").write_text(
                SUPERVISORD_CONFIG.format(top=service_dir)
                + "".join(
                    SUPERVISORD_PROGRAM.format(top=service_dir, number=n) for n in range(services)
                )
            )
            command = ["supervisord", "-c", str(service_dir / "conf")]
        self.process = subprocess.Popen(
            command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True
        )
        wait_until(
            lambda: all(read_pid_file(self.pid_file(number)) for number in range(services)),
            f"{name} has started all services",
        )
        self.services = services

    def _install_service(self, number: int, logger: str) -> None:
        service = self.directory / f"s{number}"
        service.mkdir()
        scripts = {service / "run": RUN_SCRIPT.format(file=self.pid_file(number))}
        if logger:
            (service / "log").mkdir()
            (service / "main").mkdir()
            command = f"exec {logger} {'-tt ' if logger == 'svlogd' else 't '}{service}/main"
            scripts[service / "log" / "run"] = f"#!/bin/sh\n{command}\n"
        for path, text in scripts.items():
            path.write_text(text)
            path.chmod(0o755)

    def pid_file(self, number: int) -> Path:
        return self.directory / f"s{number}" / "up"

    def supervisor_pids(self) -> list[int]:
        """Return the PIDs of the supervisor and of all its descendants except the services."""
        services = {read_pid_file(self.pid_file(number)) for number in range(self.services)}
        return [pid for pid in list_process_tree(self.process.pid) if pid not in services]

    def stop(self) -> None:
        pids = list_process_tree(self.process.pid)
        self.process.terminate()
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(10)
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.process.wait()


def list_process_tree(root_pid: int) -> list[int]:
    """Return the PIDs of a process and of all its descendants."""
    parents = {
        pid: stat.ppid
        for pid in procfs.iter_pids()
        if (stat := procfs.read_stat(pid)) and not stat.is_dead
    }
    tree = [root_pid]
    for pid in tree:  # The list grows during iteration, which gives a breadth-first search.
        tree += [child for child, parent in parents.items() if parent == pid]
    return tree


# Maps the name of each configuration to a program that must be installed for it.
OTHER_SUPERVISORS = {
    "runit": "runsvdir",
    "s6": "s6-svscan",
    "supervisord": "supervisord",
    "runit + svlogd": "svlogd",
    "s6 + s6-log": "s6-log",
}


@contextmanager
def running_supervisor(name: str, services: int) -> Iterator[ProcessSupervisor]:
    with TemporaryDirectory(prefix="stead-bench-") as directory:
        supervisor = (
            Stead(Path(directory), services)
            if name == "stead"
            else OtherSupervisor(name, Path(directory), services)
        )
        try:
            yield supervisor
        finally:
            supervisor.stop()


@contextmanager
def joined_ring(supervisor: ProcessSupervisor, peer_count: int) -> Iterator[None]:
    """Join extra members to a Stead supervisor's ring. Do nothing for other supervisors."""
    with ExitStack() as stack:
        if not isinstance(supervisor, Stead):
            yield
            return
        address = supervisor.send_command("ring status")["address"]
        for _ in range(peer_count):
            member = stack.enter_context(running_supervisor("stead", 0))
            assert isinstance(member, Stead)
            member.send_command("ring join", addresses=[address])
        wait_until(
            lambda: supervisor.count_alive_members() == 1 + peer_count, "the ring is complete"
        )
        yield
        if supervisor.count_alive_members() != 1 + peer_count:
            raise SystemExit("a member of the ring was lost during the measurement")


def filter_installed(names: list[str]) -> list[str]:
    return [name for name in names if name == "stead" or shutil.which(OTHER_SUPERVISORS[name])]


def restart_samples(kills: int, services: int, uptime_s: float) -> dict[str, list[float]]:
    """Return the restart latencies in milliseconds for each installed supervisor."""
    with ExitStack() as stack:
        sides = {
            name: stack.enter_context(running_supervisor(name, max(kills, services)))
            for name in filter_installed(["stead", "runit", "s6", "supervisord"])
        }
        times_ms: dict[str, list[float]] = {name: [] for name in sides}
        time.sleep(uptime_s)
        for number in range(kills):
            for name, supervisor in sides.items():
                times_ms[name].append(measure_restart_s(supervisor.pid_file(number)) * 1000)
    return times_ms


def measure_restarts(kills: int, services: int, uptime_s: float) -> dict[str, Any]:
    """Summarize the restart latencies, including the ratio of each median to runit's."""
    times_ms = restart_samples(kills, services, uptime_s)
    for name, times in times_ms.items():
        record(
            f"{name}: time to restart a crashed service, with {services} services",
            times,
            "ms",
            at_most=25 if name == "stead" else None,
        )
    runit = statistics.median(times_ms["runit"]) if "runit" in times_ms else None
    if runit:
        pairs = list(zip(times_ms["stead"], times_ms["runit"], strict=True))
        record(
            f"Restart time with {services} services relative to runit",
            (ours / theirs for ours, theirs in pairs),
            RATIO,
            sides=format_sides(pairs, "ms"),
        )
    return {
        name: {
            "median_ms": round(statistics.median(times), 1),
            "p90_ms": round(sorted(times)[len(times) * 9 // 10], 1),
            "worst_ms": round(max(times), 1),
            "ratio": round(statistics.median(times) / runit, 2) if runit else None,
            "samples_ms": times,
        }
        for name, times in times_ms.items()
    }


def idle_sample(pids: list[int], seconds: float) -> float:
    """Return the CPU milliseconds per second that the processes use over the next `seconds`."""
    before, started_at = sum(map(read_cpu_time_s, pids)), time.monotonic()
    time.sleep(seconds)
    return round(
        (sum(map(read_cpu_time_s, pids)) - before) * 1000 / (time.monotonic() - started_at), 2
    )


def measure_footprint(
    name: str, services: int, idle_s: float, uptime_s: float, periods: int = 1
) -> dict[str, Any]:
    """Measure a supervisor's memory use, process count and idle CPU use.

    CPU use is sampled once per period of `idle_s`. The result is the mean rather than the median,
    so that infrequent work counts.
    """
    with running_supervisor(name, services) as supervisor:
        with joined_ring(supervisor, RING_SIZE - 1 if idle_s else 0):
            time.sleep(uptime_s)  # Let the work triggered by loading the services finish.
            pids = supervisor.supervisor_pids()
            first = idle_sample(pids, idle_s) if idle_s and name == "stead" else None
            samples = [idle_sample(pids, idle_s) for _ in range(periods if idle_s else 0)]
        sizes = [memory_kib(pid) for pid in pids]
        return {
            "pss_kib": sum(size["Pss"] for size in sizes),
            "rss_kib": sum(size["Rss"] for size in sizes),
            "processes": len(pids),
            "idle_ms_per_s": round(statistics.mean(samples), 2) if samples else 0.0,
            "idle_samples_ms_per_s": samples,
            "first_ms_per_s": first,
        }


def memory_kib(pid: int) -> dict[str, int]:
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()[1:]
    return {name: int(rest.split()[0]) for name, _, rest in (line.partition(":") for line in lines)}


def read_cpu_time_s(pid: int) -> float:
    """Return the CPU time of a process, including its exited threads and children."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    # This is the clock ID that clock_getcpuclockid(3) returns. The clock is exact, whereas the time
    # of children (cutime and cstime) is only available in ticks.
    cpu_clock_id = ~pid << 3 | 2
    children_ticks = int(fields[13]) + int(fields[14])
    return time.clock_gettime(cpu_clock_id) + children_ticks / os.sysconf("SC_CLK_TCK")


def measure_footprints(
    large_count: int, idle_s: float, uptime_s: float, periods: int = 1
) -> dict[str, Any]:
    """Measure each supervisor with two service counts, to derive its memory per service."""
    small_count = max(1, large_count // 5)
    results: dict[str, Any] = {}
    for name in filter_installed(["stead", *OTHER_SUPERVISORS]):
        is_stead = name == "stead"
        settle_s = uptime_s if is_stead else min(uptime_s, 1.0)
        period_s = idle_s if is_stead else min(idle_s, OTHER_IDLE_S)
        small_result = measure_footprint(
            name, small_count, 0.0, settle_s
        )  # An idle time of 0 measures only memory.
        large_result = measure_footprint(
            name, large_count, period_s, settle_s, periods if is_stead else 1
        )
        record(
            f"{name}: memory usage with {large_count} services",
            [large_result["pss_kib"] / 1024],
            "MiB",
            at_most=70 if is_stead else None,
        )
        record(
            f"{name}: CPU time per second when idle",
            large_result["idle_samples_ms_per_s"],
            "ms/s",
            at_most=4 if is_stead else None,
        )
        results[name] = {
            **large_result,
            "few_pss_kib": small_result["pss_kib"],
            "kib_per_service": round(
                (large_result["pss_kib"] - small_result["pss_kib"]) / (large_count - small_count), 1
            ),
        }
    return {"services": large_count, "few": small_count, "sides": results}


def print_results(results: Mapping[str, Any]) -> None:
    print(f"{'restart latency':<24}{'median':>11}{'p90':>11}{'worst':>11}{'vs. runit':>10}")
    of_few = {
        f"{name}, {SMALL_SERVICE_COUNT} services": row
        for name, row in results.get("restart_of_few", {}).items()
    }
    for name, row in (results["restart"] | of_few).items():
        ratio = "-" if row["ratio"] is None else f"{row['ratio']:.2f}"
        print(
            f"{name:<24}{row['median_ms']:>8} ms{row['p90_ms']:>8} ms{row['worst_ms']:>8} "
            f"ms{ratio:>10}"
        )
    memory = results["memory"]
    print(
        f"\n{memory['services']} "
        f"services{'memory':>22}{'at ' + str(memory['few']):>12}"
        f"{'per service':>12}{'processes':>11}{'idle':>13}"
    )
    for name, row in memory["sides"].items():
        sizes = (
            f"{row['pss_kib'] / 1024:>20.1f} MiB{row['few_pss_kib'] / 1024:>8.1f} "
            f"MiB{row['kib_per_service']:>8} KiB"
        )
        print(f"{name:<16}{sizes}{row['processes']:>11}{row['idle_ms_per_s']:>8} ms/s")
        if row["first_ms_per_s"] is not None:
            print(f"{'  in the first period':<75}{row['first_ms_per_s']:>8} ms/s")
    for name in OTHER_SUPERVISORS:
        if name not in memory["sides"]:
            print(f"{name}: skipped because it is not installed")


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--kills", type=int, default=20)
    parser.add_argument("--services", type=int, default=100)
    parser.add_argument(
        "--idle",
        type=float,
        default=60.0,
        metavar="SECONDS",
        help="duration of one idle period in seconds; Stead runs periodic tasks once a minute",
    )
    parser.add_argument("--periods", type=int, default=1)
    parser.add_argument(
        "--lived",
        type=float,
        default=MIN_UPTIME_S,
        metavar="SECONDS",
        help="seconds that a service runs before it is killed",
    )
    args = parse_arguments(parser, kills=1, services=2, idle=0.0, lived=0.5)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Unwind, so that children are stopped.
    results = {
        **(
            {
                "restart_of_few": measure_restarts(
                    min(args.kills, SMALL_SERVICE_COUNT), SMALL_SERVICE_COUNT, args.lived
                )
            }
            if args.services > SMALL_SERVICE_COUNT
            else {}
        ),
        "restart": measure_restarts(args.kills, args.services, args.lived),
        "memory": measure_footprints(args.services, args.idle, args.lived, args.periods),
    }
    if args.json:
        print(json.dumps(results, indent=2))
    else:
        print_results(results)


if __name__ == "__main__":
    main()
