"""Count the requests that fail while a service on one host is updated repeatedly.

    python benchmarks/interruptions.py [KIND …]

Each update is a new release, a new configuration, or a faulty release that must be rolled back. If
the `web-server` package is installed, requests go through this reverse proxy, and the benchmark
also updates the proxy and upgrades the supervisor.

As a control, the benchmark periodically starts a second instance without Stead and measures the
latency meanwhile. All kinds of application run concurrently, each with its own supervisor.
"""

from __future__ import annotations

import argparse
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from itertools import repeat
from multiprocessing import get_context
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.changes.clients import DOMAIN, RETRIED, LoadGenerator
from benchmarks.changes.programs import FAILURE_MODES, PROGRAMS, Application
from benchmarks.quick import parse_arguments
from benchmarks.web_servers import find_proxy_program
from hart.root import Root
from steadlib.errors import SteadError
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import STEAD, RealSupervisor, run_supervisor

COMPILERS = {"python": "python3", "node": "node", "go": "go", "java": "javac"}
CONTROL_INTERVAL = 10  # The number of updates between control measurements.
DEADLINE_S = 300.0  # The timeout for one update.


def wait_until(description: str, condition: Callable[[], object]) -> None:
    """Wait for a condition, polling slowly so that the supervisor's load stays realistic."""
    deadline = time.monotonic() + DEADLINE_S
    while time.monotonic() < deadline:
        with suppress(SteadError):
            if condition():
                return
        time.sleep(0.5)
    sys.exit(f"timed out after {DEADLINE_S:g} s waiting until {description}")


def apply_change(
    host: RealSupervisor, application: Application, change_kind: str, number: int
) -> None:
    """Apply one update and wait until a single instance of the expected release is ready.

    Exit if that does not happen before the deadline.
    """
    name = "web-server" if change_kind.startswith("reverse proxy") else "web"
    before = host.service_status(name)
    # A faulty release or a supervisor upgrade must leave the original process running.
    expected_release, keeps_process = (
        before["release"],
        change_kind in (*FAILURE_MODES, "supervisor"),
    )
    match change_kind:
        case "configuration":
            host.send_command(
                "config apply", group="web.default", body=f'colour = "{number}"\n'.encode()
            )
        case "reverse proxy configuration":
            host.send_command(
                "config apply",
                group="web-server.default",
                body=f"wait-s = {30 + number}\n".encode(),
            )
        case "reverse proxy restart":
            host.send_command("restart", name=name, wait_s=DEADLINE_S)
        case "supervisor":
            subprocess.run(
                [*STEAD, "sup", "upgrade", f"--root={host.root.path}"],
                check=True,
                capture_output=True,
            )
        case _:
            new_release = application.install_release(host.root, change_kind)
            expected_release = expected_release if keeps_process else new_release
            with suppress(SteadError):
                host.load("bench/web", force=True, wait_s=DEADLINE_S)

    def is_done() -> bool:
        row = host.service_status(name)
        has_one_instance = not row.keys() & {"next", "earlier"}
        return has_one_instance and (row["state"], row["release"], row["pid"] == before["pid"]) == (
            "ready",
            expected_release,
            keeps_process,
        )

    wait_until(f"exactly one instance of {expected_release} runs ({change_kind})", is_done)


def run_control_instance(application: Application, seconds: float) -> None:
    """Run a second instance that receives no requests, to measure its effect on latency."""
    with subprocess.Popen([*shlex.split(application.command), "good", str(free_port())]) as process:
        time.sleep(seconds)
        process.terminate()


def load_reverse_proxy(host: RealSupervisor, package: Path) -> int:
    """Load the reverse proxy in front of the service, and return its HTTP port."""
    ident, port = "/".join(package.parts[-4:]), free_port()
    shutil.copytree(package, host.root.path / "pkgs" / ident)
    host.send_command(
        "config apply", group="web.default", body=f'web.domains = "{DOMAIN}"\n'.encode()
    )
    host.send_command(
        "config apply",
        group="web-server.default",
        body=f"http-port = {port}\nhttps-port = {free_port()}\n".encode(),
    )
    host.load(ident)
    return port


def p99_ms(times: list[float]) -> float:
    return 1000 * sorted(times)[int(len(times) * 0.99)] if times else 0.0


def measure(language: str, args: argparse.Namespace, web_server: Path | None) -> bool:
    """Run all updates for one application and print the results. Return True if none failed."""
    # A change is either a failure mode of the new release ("good" for none) or another update.
    changes = (
        ["good"] * args.updates
        + ["configuration"] * args.configurations
        + [*FAILURE_MODES] * args.failing
    )
    if web_server:
        changes += ["reverse proxy configuration", "reverse proxy restart", "supervisor"] * args.own
    with tempfile.TemporaryDirectory(prefix="stead-interruptions-") as home:
        root, port, control_latencies_s = Root(Path(home) / "root"), free_port(), list[float]()
        application = Application(language, Path(home), port, drain_s=args.upload + 5)
        application.install_release(root)
        with run_supervisor(root, "--own-user", stead=STEAD) as host:
            host.load("bench/web", warm_up_s=args.warm_up)
            load = LoadGenerator(
                load_reverse_proxy(host, web_server) if web_server else port, args.rate, args.upload
            )
            with load.running():
                for number, change_kind in enumerate(changes, 1):
                    started_at, failures_before = time.monotonic(), Counter(load.failed)
                    apply_change(host, application, change_kind, number)
                    if failed := Counter(load.failed) - failures_before:
                        print(
                            f"{language}, change {number}, {change_kind}: {dict(failed)}",
                            flush=True,
                        )
                    if number % CONTROL_INTERVAL == 0:
                        first_index = len(load.latencies_s)
                        run_control_instance(application, time.monotonic() - started_at)
                        control_slice = slice(first_index, len(load.latencies_s))
                        control_latencies_s += load.latencies_s[control_slice]
                        del load.latencies_s[control_slice]
    uploads, requests = load.results["upload: 200"], load.results.total() - load.results[RETRIED]
    print(
        f"{language:7}{len(changes):3} changes, {requests} requests, {sum(load.failed.values())} "
        f"failed, {load.results[RETRIED]} retried, {uploads} uploads; p99 "
        f"{p99_ms(load.latencies_s):.1f} ms, baseline {p99_ms(control_latencies_s):.1f} ms; "
        f"{len(load.websocket_connect_times_s)} WebSockets, connected within "
        f"{1000 * max(load.websocket_connect_times_s):.0f} ms {load.failed or ''}",
        flush=True,
    )
    return not load.failed


def try_measure(language: str, args: argparse.Namespace, web_server: Path | None) -> bool:
    """Run `measure`, but print a SteadError instead of aborting the other applications."""
    try:
        return measure(language, args, web_server)
    except SteadError:
        traceback.print_exc()
        return False


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "kinds", nargs="*", metavar="KIND", help=f"languages to test: {', '.join(PROGRAMS)}"
    )
    parser.add_argument("--updates", type=int, default=20)
    parser.add_argument("--configurations", type=int, default=10)
    parser.add_argument(
        "--failing",
        type=int,
        default=2,
        help="number of faulty releases of each kind (crashes, never becomes ready, exits "
        "after 5 s)",
    )
    parser.add_argument(
        "--own",
        type=int,
        default=2,
        help="number of changes of each kind to the reverse proxy and the supervisor",
    )
    parser.add_argument("--rate", type=float, default=200.0, help="requests per second")
    parser.add_argument("--upload", type=float, default=30.0, metavar="SECONDS")
    parser.add_argument("--warm-up", type=float, default=10.0, metavar="SECONDS")
    parser.add_argument(
        "--package",
        default="bench/web-server",
        help="ident of the reverse proxy package installed in STEAD_ROOT",
    )
    args = parse_arguments(
        parser,
        kinds=["python"],
        updates=1,
        configurations=0,
        failing=0,
        own=0,
        rate=20.0,
        upload=1.0,
        warm_up=0.0,
    )
    kinds = args.kinds or [
        language for language, program in COMPILERS.items() if shutil.which(program)
    ]
    package = program.parents[1] if (program := find_proxy_program(args.package)) else None
    with ProcessPoolExecutor(len(kinds), get_context("spawn")) as pool:
        sys.exit(0 if all([*pool.map(try_measure, kinds, repeat(args), repeat(package))]) else 1)


if __name__ == "__main__":
    main()
