"""Run a program inside the sandbox and record its behavior.

Usage: python3 inside.py TASK RESULT, where both arguments are JSON files.

The sandbox has its own network and PID namespaces, so every port and process in it belongs to the
program. This script must run on any Python installation, with no other files than visitor.py. It
only collects observations, which builder/detect/trial_run/core/conclusions.py interprets.
"""

from __future__ import annotations

import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from typing import BinaryIO, TypedDict

LISTEN_STATE = "0A"  # The state of a listening socket in /proc/net/tcp.
POLL_INTERVAL_S = 0.05
RESPONSE_TIMEOUT_S = 5.0
PROBE_TIMEOUT_S = 15.0  # The total time allowed for probing all paths on one port.
SLOWDOWN_MAX = 10.0
STOP_TIMEOUT_S = 5.0
STOPPED = -signal.SIGTERM  # The exit code that is reported for a command that had to be stopped.
SQLITE_MAGIC = b"SQLite format 3\0"
SQLITE_SIDECAR = re.compile(r"-(?:wal|shm|journal)$")  # Matches SQLite's auxiliary files.
# Log and PID files reveal nothing about how the program handles its data.
LOG_OR_PID_FILE = re.compile(r"(?i)\.(?:log|pid)$|/logs?/[^/]*$")
# If a program writes more files than this, the first ones are a sufficient sample.
FILES_MAX = 2000
OUTPUT_MAX = 20_000  # The number of bytes to keep from the end of the program's output.


class SecondTask(TypedDict):
    """The parameters for starting a second instance alongside the first.

    The second instance starts on `port`, and only if the first one listens on `first_port`.
    """

    command: list[str]
    environ: dict[str, str]
    log: str
    first_port: int
    port: int


class Task(TypedDict):
    """The input of this script. The output is decoded as `Facts` in core/conclusions.py."""

    commands: list[list[str]]  # The init hook, if there is one, and then the run hook.
    cwd: str
    paths: list[str]  # The URL paths to request.
    data: list[str]  # The directories in which the program may write data.
    caches: str  # A regular expression for the paths that are caches rather than data.
    second: SecondTask | None
    prepares_s: float  # The timeout for the init hook.
    listens_s: float  # The timeout for the program to open a port.
    settles_s: float  # The delay between the opening of a port and the first request.
    visits_s: float  # The time allowed for crawling the application.


def list_listening_ports() -> set[int]:
    """Return the TCP ports that have a listening socket."""
    listening = set()
    for name in ("tcp", "tcp6"):
        try:
            lines = Path("/proc/net", name).read_text().splitlines()[1:]
        except OSError:
            continue
        for line in lines:
            _slot, local_address, _remote_address, state, *_ = line.split()
            if state == LISTEN_STATE:
                listening.add(int(local_address.rpartition(":")[2], 16))
    return listening


def list_pids() -> set[int]:
    """Return the PIDs in the sandbox, excluding init and this process."""
    entries = os.listdir("/proc")  # noqa: PTH208  only the names are needed
    return {int(entry) for entry in entries if entry.isdigit()} - {1, os.getpid()}


def read_cpu_waits() -> dict[int, float]:
    """Return the number of seconds that each thread has spent waiting for a CPU.

    All threads are read because the initial thread of a Java process isn't representative.
    """
    wait_times = {}
    for process in list_pids():
        with suppress(OSError, IndexError):
            for thread in os.listdir(f"/proc/{process}/task"):  # noqa: PTH208  names are enough
                # The second field is the time spent on a run queue, in nanoseconds.
                fields = Path(f"/proc/{process}/task/{thread}/schedstat").read_text().split()
                wait_times[int(thread)] = int(fields[1]) / 1e9
    return wait_times


def compute_cpu_wait(before: dict[int, float], now: dict[int, float]) -> float:
    """Return how long the program waited for a CPU between two samples.

    Threads run concurrently, so this is the longest wait of any one thread.
    """
    return max((seconds - before.get(thread, 0.0) for thread, seconds in now.items()), default=0.0)


class LoadAwareTimeout:
    """A timeout that doesn't count the time that the program spends waiting for a CPU."""

    def __init__(self, limit_s: float) -> None:
        self.limit_s = limit_s
        self.started_s = time.monotonic()
        self.cpu_wait_s = 0.0
        self.polled_s = self.started_s
        self.cpu_waits = read_cpu_waits()

    def poll(self) -> bool:
        """Sleep briefly, and then return whether there is time left."""
        time.sleep(POLL_INTERVAL_S)
        timestamp = time.monotonic()
        wait_times = read_cpu_waits()
        interval_s = timestamp - self.polled_s
        self.cpu_wait_s += min(compute_cpu_wait(self.cpu_waits, wait_times), interval_s)
        self.polled_s = timestamp
        self.cpu_waits = wait_times
        return self.used_s < self.limit_s

    @property
    def used_s(self) -> float:
        """The elapsed time in seconds, excluding CPU waits."""
        return self.polled_s - self.started_s - self.cpu_wait_s

    @property
    def slowdown(self) -> float:
        """The factor by which CPU contention slows the program down."""
        if not self.cpu_wait_s:
            return 1.0
        elapsed_s = self.polled_s - self.started_s
        return min(elapsed_s / max(self.used_s, POLL_INTERVAL_S), SLOWDOWN_MAX)


def fetch_status(port: int, path: str, within_s: float = RESPONSE_TIMEOUT_S) -> int:
    """Send a GET request and return the status code, or 0 if there is no HTTP response."""
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=within_s) as connection:
            connection.sendall(
                (
                    f"GET {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n\r\n"
                ).encode()
            )
            with connection.makefile("rb") as response:
                words = response.readline(200).split()
    except OSError:
        return 0
    # A status line looks like "HTTP/1.1 200 OK".
    if len(words) > 1 and words[0].startswith(b"HTTP/") and words[1].isdigit():
        return int(words[1])
    return 0


def crawl(port: int, duration_s: float) -> None:
    """Crawl the application with visitor.py so that it writes its persistent data."""
    command = [
        sys.executable,
        "-I",
        str(Path(__file__).with_name("visitor.py")),
        str(port),
        str(duration_s),
    ]
    with suppress(subprocess.TimeoutExpired):
        subprocess.run(
            command,
            timeout=duration_s * 2,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
        )


def wait_for_ports(
    child: subprocess.Popen[bytes], timeout: LoadAwareTimeout, settle_delay_s: float
) -> dict[int, float]:
    """Wait until the program listens or exits, and return the seconds until each port opened."""
    open_ports: dict[int, float] = {}
    while child.poll() is None and not open_ports and timeout.poll():
        open_ports = dict.fromkeys(list_listening_ports(), timeout.used_s)
    # If the program exited successfully, its children may still be running in the background.
    if child.poll() == 0 and not open_ports:
        while list_pids() and not open_ports and timeout.poll():
            open_ports = dict.fromkeys(list_listening_ports(), timeout.used_s)
    if open_ports:
        # The program may open another port, and its first responses can be slow.
        time.sleep(settle_delay_s * timeout.slowdown)
        open_ports |= dict.fromkeys(list_listening_ports() - open_ports.keys(), timeout.used_s)
    return open_ports


def probe_paths(port: int, paths: list[str], slowdown: float) -> dict[str, int]:
    """Return the HTTP status of each path, stopping at the first that has no response (0)."""
    statuses: dict[str, int] = {}
    deadline = time.monotonic() + PROBE_TIMEOUT_S * slowdown
    for path in paths:
        statuses[path] = (
            fetch_status(port, path, RESPONSE_TIMEOUT_S * slowdown)
            if time.monotonic() < deadline
            else 0
        )
        if not statuses[path]:
            break  # The port doesn't speak HTTP, or the program is too slow.
    return statuses


def observe(child: subprocess.Popen[bytes], task: Task, modified_since: float) -> dict[str, object]:
    """Wait until the program listens or exits, and then probe its ports.

    The result has these keys:

    - "ports": the seconds until each listening port opened.
    - "answers": the HTTP status of each path, as {port: {path: status}}.
    - "code": the exit code, or None if the program is still running.
    - "after_s": the duration of the observation.
    - "in_background": whether the program has daemonized.
    - "second": the result of `run_second_instance`, if a second instance was started.

    Files that were modified after the timestamp `modified_since` count as the program's data.
    """
    started_s = time.monotonic()
    timeout = LoadAwareTimeout(task["listens_s"])
    open_ports = wait_for_ports(child, timeout, settle_delay_s=task["settles_s"])
    responses: dict[str, dict[str, int]] = {}
    for port in open_ports:
        statuses = probe_paths(port, task["paths"], timeout.slowdown)
        responses[str(port)] = statuses
        if statuses["/"]:
            crawl(port, duration_s=task["visits_s"] * timeout.slowdown)
    observations: dict[str, object] = {
        "ports": {str(port): after_s for port, after_s in open_ports.items()},
        "answers": responses,
        "code": child.poll(),
        "after_s": time.monotonic() - started_s,
        "in_background": child.poll() == 0 and bool(list_pids()),
    }
    if child.poll() is None and task["second"] and task["second"]["first_port"] in open_ports:
        observations["second"] = run_second_instance(child, task, task["second"], modified_since)
    return observations


def snapshot_data_files(task: Task, modified_since: float) -> dict[str, tuple[int, bytes, bool]]:
    """Map each file modified since the given time to (size, hash, is_database).

    `is_database` is true for SQLite files, which several processes can share.
    """
    files: dict[str, tuple[int, bytes, bool]] = {}
    for directory in task["data"]:
        for base, _, names in os.walk(directory):
            for path in (Path(base, name) for name in names):
                with suppress(OSError):
                    is_regular = path.is_file() and not path.is_symlink()
                    if (
                        is_regular
                        and path.stat().st_mtime >= modified_since
                        and len(files) < FILES_MAX
                    ):
                        content = path.read_bytes()
                        is_database = (
                            content.startswith(SQLITE_MAGIC)
                            or SQLITE_SIDECAR.search(path.name) is not None
                        )
                        files[str(path)] = (len(content), blake2b(content).digest(), is_database)
    return files


def find_overwritten_files(
    before: dict[str, tuple[int, bytes, bool]], after: dict[str, tuple[int, bytes, bool]]
) -> list[str]:
    """Return the files in which the second instance overwrote data from the first.

    Appending to a file doesn't count.
    """
    changed = []
    for path, (size, digest, is_database) in before.items():
        if path not in after or is_database:
            continue
        _, new_digest, _ = after[path]
        if new_digest != digest:
            with suppress(OSError), Path(path).open("rb") as stream:
                if blake2b(stream.read(size)).digest() != digest:
                    changed.append(path)
    return changed


def uses_same_data(
    before: dict[str, tuple[int, bytes, bool]],
    after: dict[str, tuple[int, bytes, bool]],
    task: Task,
) -> bool:
    """Return whether both instances used the same data, ignoring caches.

    This is the case if the second instance also wrote data, or if all of the data is in SQLite
    databases, which several processes can share.
    """

    def is_data(path: str) -> bool:
        relative_path = next(
            path.removeprefix(directory) for directory in task["data"] if path.startswith(directory)
        )
        return not LOG_OR_PID_FILE.search(path) and not re.search(task["caches"], relative_path)

    data_before = {path: state for path, state in before.items() if is_data(path)}
    data_after = {path: state for path, state in after.items() if is_data(path)}
    if not data_before:
        return False
    if data_after != data_before:
        return True
    return all(is_database for _, _, is_database in data_before.values())


def run_second_instance(
    child: subprocess.Popen[bytes], task: Task, second_task: SecondTask, modified_since: float
) -> dict[str, object]:
    """Start a second instance on the same data, and send requests to both instances.

    The result has these keys:

    - "shared": whether both instances used the same data.
    - "listens": whether the second instance opened its port.
    - "code" and "first_code": the exit codes of the second and first instances, or None.
    - "answers": the HTTP statuses for "/" from the first instance beforehand, from the second
      instance, and from the first instance afterwards.
    - "rewritten": the files in which the second instance overwrote the first's data.
    - "output": the end of the second instance's output.
    """
    log = Path(second_task["log"])
    baseline = fetch_status(second_task["first_port"], "/")
    before = snapshot_data_files(task, modified_since)
    with log.open("wb") as output:
        second = subprocess.Popen(
            second_task["command"],
            cwd=task["cwd"],
            env=os.environ | second_task["environ"],
            stdout=output,
            stderr=output,
            stdin=subprocess.DEVNULL,
            process_group=0,
        )
        timeout = LoadAwareTimeout(task["listens_s"])
        while (
            second.poll() is None
            and second_task["port"] not in list_listening_ports()
            and timeout.poll()
        ):
            pass
        listens = second_task["port"] in list_listening_ports()
        if listens:
            time.sleep(task["settles_s"])
            if fetch_status(second_task["port"], "/"):
                crawl(second_task["port"], task["visits_s"])
        after = snapshot_data_files(task, modified_since)
        result = {
            "shared": uses_same_data(before, after, task),
            "listens": listens,
            "code": second.poll(),
            "first_code": child.poll(),
            "answers": [
                baseline,
                fetch_status(second_task["port"], "/") if listens else 0,
                fetch_status(second_task["first_port"], "/"),
            ],
            "rewritten": find_overwritten_files(before, after),
        }
        stop_process_group(second)
    return result | {"output": log.read_bytes()[-OUTPUT_MAX:].decode("utf-8", "replace")}


def stop_process_group(child: subprocess.Popen[bytes]) -> None:
    """Stop a process group as a supervisor would, with SIGTERM and then SIGKILL."""
    if child.poll() is None:
        os.killpg(child.pid, signal.SIGTERM)
        try:
            child.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            os.killpg(child.pid, signal.SIGKILL)
            child.wait()


def wait_for_init_hook(
    child: subprocess.Popen[bytes], timeout_s: float, output: BinaryIO
) -> tuple[int, bool]:
    """Wait for the init hook, and return its exit code and whether it timed out."""
    timeout = LoadAwareTimeout(timeout_s)
    while child.poll() is None:
        if not timeout.poll():
            stop_process_group(child)
            output.write(f"the init hook timed out after {timeout_s:g} s\n".encode())
            return child.returncode or STOPPED, True
    return child.returncode, False


def main(task_file: str, result_file: str) -> None:
    task: Task = json.loads(Path(task_file).read_text("utf-8"))
    log = Path(result_file).with_name("output")
    result: dict[str, object] = {}
    modified_since = (
        Path(task_file).stat().st_mtime
    )  # The task file was written just before this run.
    with log.open("wb") as output:
        for command in task["commands"]:  # The last command is the service itself.
            child = subprocess.Popen(
                command,
                cwd=task["cwd"],
                stdout=output,
                stderr=output,
                stdin=subprocess.DEVNULL,
                process_group=0,
            )
            if command is not task["commands"][-1]:
                code, timed_out = wait_for_init_hook(child, task["prepares_s"], output)
                if code:
                    result = {"code": code, "init_timed_out": timed_out}
                    break
                continue
            result = observe(child, task, modified_since)
            stop_process_group(child)
    data = log.read_bytes()
    Path(result_file).write_text(
        json.dumps(result | {"output": data[-OUTPUT_MAX:].decode("utf-8", "replace")}), "utf-8"
    )


if __name__ == "__main__":
    main(*sys.argv[1:])
