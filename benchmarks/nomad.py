"""Compare Stead with Nomad on one host: idle memory, idle CPU time and the time to apply a change.

    python benchmarks/nomad.py [--changes 5] [--periods 3]

Requires root, and `nomad` from conda-forge on PATH. Both run one shell script as a service, side by
side in a network namespace that has only loopback. Nomad is one agent that is both server and
client, with the `raw_exec` driver. A change lasts from the start of `stead config apply` or
`nomad job run` until the new process runs.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import RATIO, format_sides, record
from benchmarks.supervisors import (
    RUN_SCRIPT,
    STEAD,
    Stead,
    idle_sample,
    list_process_tree,
    memory_kib,
    read_pid_file,
    wait_until,
)

PAUSE_S = 15  # Both systems watch a new process for 10 s before they accept a change.
# The disabled fingerprinters would query the metadata services of clouds. Nomad configures its
# Docker driver even if the allowlist omits it, so that driver gets an endpoint without an engine.
AGENT = """
bind_addr = "127.0.0.1"
disable_update_check = true
advertise {
  http = "127.0.0.1"
  rpc = "127.0.0.1"
  serf = "127.0.0.1"
}
server {
  enabled = true
  bootstrap_expect = 1
}
client {
  enabled = true
  network_interface = "lo"
  options = {
    "driver.allowlist" = "raw_exec"
    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce"
  }
}
plugin "docker" {
  config { endpoint = "unix:///dev/null" }
}
plugin "raw_exec" {
  config { enabled = true }
}
"""
JOB = """
job "bench" {{
  group "bench" {{
    task "bench" {{
      driver = "raw_exec"
      config {{ command = "{script}" }}
      env {{ NUMBER = "{number}" }}
    }}
  }}
}}
"""


def run(*command: str, text: str = "") -> None:
    subprocess.run(command, input=text, text=True, stdout=subprocess.DEVNULL, check=True)


class SteadHost(Stead):
    """A supervisor whose service restarts when its configuration changes."""

    run_script = RUN_SCRIPT + "# {{{{toJson cfg}}}}\n"

    def change(self, number: int) -> None:
        root = f"--root={self.root.path}"
        run(STEAD, "config", "apply", "s0.default", root, text=f"number = {number}")


class NomadHost:
    """A Nomad agent with one job."""

    def __init__(self, directory: Path) -> None:
        self.script, config = directory / "run", directory / "agent.hcl"
        self.script.write_text(RUN_SCRIPT.format(file=self.pid_file(0)))
        self.script.chmod(0o755)
        config.write_text(AGENT)
        command = ["nomad", "agent", f"-config={config}", f"-data-dir={directory}/nomad"]
        self.process = subprocess.Popen([*command, "-log-level=error"], stdout=sys.stderr)

    def is_ready(self) -> bool:
        return " ready" in subprocess.getoutput("nomad node status")  # noqa: S605

    def pid_file(self, number: int) -> Path:
        return self.script.with_name(f"pid-{number}")

    def supervisor_pids(self) -> list[int]:
        service = read_pid_file(self.pid_file(0))
        return [pid for pid in list_process_tree(self.process.pid) if pid != service]

    def change(self, number: int) -> None:
        job = JOB.format(script=self.script, number=number)
        run("nomad", "job", "run", "-detach", "-", text=job)


def time_change_s(host: SteadHost | NomadHost, number: int) -> float:
    path = host.pid_file(0)
    old_pid, started_at = read_pid_file(path), time.monotonic()
    with ThreadPoolExecutor() as pool:
        command = pool.submit(host.change, number)
        wait_until(lambda: read_pid_file(path) not in (old_pid, None), "the service has started")
        elapsed_s = time.monotonic() - started_at
    command.result()
    return elapsed_s


def report(name: str, pairs: list[list[float]], unit: str) -> None:
    ratios, sides = (ours / theirs for ours, theirs in pairs), format_sides(pairs, unit)
    record(f"{name} relative to Nomad", ratios, RATIO, sides=sides)
    print(f"{name}: {' against '.join(sides)}")


def measure(hosts: tuple[SteadHost, NomadHost], args: argparse.Namespace) -> None:
    time.sleep(args.seconds)  # Let the work that follows the start finish.
    processes = [host.supervisor_pids() for host in hosts]
    rates, sizes, times = [], [], []
    with ThreadPoolExecutor() as pool:
        for _ in range(args.periods):
            rates.append(list(pool.map(lambda pids: idle_sample(pids, args.seconds), processes)))
            sizes.append([sum(memory_kib(pid)["Pss"] for pid in pids) / 1024 for pids in processes])
    for number in range(1, args.changes + 1):
        time.sleep(PAUSE_S)
        times.append([time_change_s(host, number) for host in hosts])
    report("Idle memory", sizes, "MiB")
    report("Idle CPU time", rates, "ms/s")
    report("Time to apply a change", times, "s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--changes", type=int, default=5)
    parser.add_argument("--periods", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=60, help="length of an idle period")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    args = parse_arguments(parser, changes=1, periods=1, seconds=1)
    if os.geteuid() != 0 or not shutil.which("nomad"):
        sys.exit("the comparison requires root, and nomad on PATH")
    if not args.inside:
        # Nomad's tasks and mounts outlive its agent, but disappear with the namespaces.
        unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        shell = ["sh", "-c", 'ip link set lo up && "$@"; exit', "sh"]
        with TemporaryDirectory(prefix="stead-bench-") as directory:
            command = [*unshare, *shell, sys.executable, *sys.argv, f"--inside={directory}"]
            sys.exit(subprocess.call(command))
    stead, nomad = SteadHost(args.inside, services=1), NomadHost(args.inside)
    try:
        wait_until(nomad.is_ready, "Nomad is ready")
        time_change_s(nomad, 0)
        measure((stead, nomad), args)
    finally:
        stead.stop()


if __name__ == "__main__":
    main()
