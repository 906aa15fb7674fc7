"""Measure how long `stead --on all sup status` takes when some hosts hang.

    python benchmarks/large/all_hosts.py [--hosts 200] [--hung 5]

The real command runs against a fake gateway on loopback. The gateway responds for each host after
`--delay`, and never for a hung host. The hung hosts are placed first in the list, spread through
it, or placed last.
"""

from __future__ import annotations

import argparse
import os
import re
import resource
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Collection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from steadlib.version import VERSION
from steadlib.wire import decode_map, encode
from supervisor.base.control.client import LENGTH_PREFIX
from supervisor.ring.remote_commands.client import TOKEN_VARIABLE, URL_VARIABLE

STATUS = {
    "root": "/hab",
    "version": VERSION,
    "pid": 2,
    "holder_pid": 1,
    "services": 5,
    "ready": 5,
    "complaints": [],
    "aws_calls": {},
}
STATUS |= {
    "holder_version": VERSION,
    "containment": "cgroups",
    "user": "switches users",
    "stopping": None,
    "journal": "journal",
}
MEMBER = {
    "since": "",
    "for_s": 1.0,
    "address": "",
    "because": "",
    "accused_by": [],
    "generation": 1,
    "incarnation": 0,
}


class FakeGateway(ThreadingHTTPServer):
    """A fake gateway that responds on behalf of all hosts, using their names as member IDs."""

    request_queue_size = 64

    def __init__(self, names: list[str], hung: Collection[str], delay_s: float) -> None:
        super().__init__(("127.0.0.1", 0), FakeGatewayHandler)
        self.names, self.hung, self.delay_s, self.stop_event = (
            names,
            hung,
            delay_s,
            threading.Event(),
        )


class FakeGatewayHandler(BaseHTTPRequestHandler):
    server: FakeGateway

    def do_POST(self) -> None:
        gateway = self.server
        call = decode_map(self.rfile.read(int(self.headers["Content-Length"])), subject="call")
        self.send_response(200)
        self.end_headers()
        if gateway.stop_event.wait(None if call["on"] in gateway.hung else gateway.delay_s):
            return
        members = {
            "rows": [
                {**MEMBER, "name": name, "member": name, "health": "alive", "me": False}
                for name in gateway.names
            ]
        }
        body = encode(
            {
                "result": members
                if call["request"]["command"] == "ring members"
                else {**STATUS, "member_id": call["on"]}
            }
        )
        self.wfile.write(LENGTH_PREFIX.pack(len(body)) + body)

    def log_message(self, *_: object) -> None:
        pass


def measure(position: str, names: list[str], hung: list[str], delay_s: float) -> str:
    """Run the command and return the cells of a table row. Exit if its output omits a host."""
    with FakeGateway(names, hung, delay_s) as gateway, tempfile.TemporaryDirectory() as root:
        threading.Thread(target=gateway.serve_forever, daemon=True).start()
        environ = {
            **os.environ,
            URL_VARIABLE: f"http://127.0.0.1:{gateway.server_port}",
            TOKEN_VARIABLE: "stand-in",
            "STEAD_ROOT": root,
        }
        command = [str(Path(sys.executable).with_name("stead")), "--on", "all", "sup", "status"]
        started_at, cpu_s = time.monotonic(), sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        result = subprocess.run(command, env=environ, capture_output=True, text=True, check=False)
        elapsed_s, cpu_s = (
            time.monotonic() - started_at,
            sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - cpu_s,
        )
        gateway.stop_event.set()
        gateway.shutdown()
    timed_out, responded = (
        re.findall(r"host (\S+) did not respond", result.stderr),
        re.findall(r"^member.id +(\S+)", result.stdout, re.MULTILINE),
    )
    if sorted(timed_out) != hung or sorted([*timed_out, *responded]) != names:
        sys.exit(
            f"unexpected result: {len(responded)} hosts responded, and {timed_out} timed "
            f"out:\n{result.stdout[-500:]}{result.stderr[-2000:]}"
        )
    record(
        f"Run time of `--on all sup status` with {position}",
        [elapsed_s],
        "s",
        at_most=10,
        processor=f"{cpu_s:.1f} s",
    )
    return f"{elapsed_s:.1f} s | {cpu_s:.1f} s | {len(responded)} | {len(timed_out)}"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--hosts", type=int, default=200)
    parser.add_argument("--hung", type=int, default=5)
    parser.add_argument(
        "--delay", type=float, default=0.05, help="response time of each host in seconds"
    )
    args = parse_arguments(parser, hosts=3, hung=0)
    names, hung_count = [f"web-{number:04}" for number in range(args.hosts)], args.hung
    hung_by_position = {"no unresponsive hosts": []} | (
        {
            "unresponsive hosts at the start of the list": names[:hung_count],
            "unresponsive hosts spread through the list": (
                names[:: len(names) // hung_count][:hung_count]
            ),
            "unresponsive hosts at the end of the list": names[-hung_count:],
        }
        if hung_count
        else {}
    )
    print("| Scenario | Elapsed | CPU time | Responded | Timed out |\n|---|---|---|---|---|")
    for position, hung_names in hung_by_position.items():
        print(f"| {position} | {measure(position, names, hung_names, args.delay)} |", flush=True)


if __name__ == "__main__":
    main()
