"""Measure the time from editing one line of an application until its service serves the edit.

    python benchmarks/change.py [KIND …] [--changes 5]

A supervisor on loopback runs each application. After each edit, the benchmark runs
`stead pkg build --load` and polls the service until it returns the new response.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record

STEAD = str(Path(sys.executable).with_name("stead"))
DEADLINE_S = 120.0
GOALS_S = {"python": 3.0, "node": 3.0, "go": 6.0}
APPLICATION_FILES = {
    "python": {
        "app.py": """\
import os
from http.server import BaseHTTPRequestHandler, HTTPServer

class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"answer 0")

HTTPServer(("", int(os.environ["PORT"])), Page).serve_forever()
""",
    },
    "node": {
        "server.js": """\
const http = require("http")
http.createServer((request, response) => response.end("answer 0")).listen(process.env.PORT || 8080)
""",
        "package.json": (
            '{"name": "node", "version": "1.0.0", "scripts": {"start": "node server.js"}}'
        ),
    },
    "go": {
        "main.go": """\
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
)

func main() {
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "answer 0") })
	log.Fatal(http.ListenAndServe(":"+os.Getenv("PORT"), nil))
}
""",
        "go.mod": "module example.org/go\n\ngo 1.21\n",
    },
}
REQUIRED_PROGRAMS = {"python": "python3", "node": "node", "go": "go"}


class Bench:
    """A temporary Stead root with a signing key. Its services run as the current user."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.env = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_", "PYTHON"))
        }
        self.env |= {"STEAD_ROOT": str(home / "root"), "STEAD_ORIGIN": "bench"}
        self.run("origin", "key", "generate", "bench")

    def run(self, *command: str, folder: Path | None = None) -> str:
        """Run a `stead` command and return its stderr. Exit if the command fails."""
        result = subprocess.run(
            [STEAD, *command],
            env=self.env,
            cwd=folder or self.home,
            capture_output=True,
            text=True,
            check=False,
        )
        if result.returncode:
            sys.exit(f"stead {' '.join(command)}\n{result.stderr}")
        return result.stderr

    @contextmanager
    def running_supervisor(self) -> Iterator[None]:
        command = [
            STEAD,
            "sup",
            "run",
            "--own-user",
            "--listen-http",
            "127.0.0.1:0",
            "--listen-gossip",
            "127.0.0.1:0",
        ]
        with (self.home / "supervisor.log").open("w") as log:
            process = subprocess.Popen(command, env=self.env, cwd=self.home, stdout=log, stderr=log)
        try:
            self.run("sup", "status", "--wait", "60")
            yield
        finally:
            self.run("sup", "term")
            process.wait(DEADLINE_S)

    def create_application(self, language: str) -> tuple[Path, int]:
        """Create, build and load an application. Return its directory and its port."""
        directory, port = self.home / language, free_port()
        directory.mkdir()
        for name, text in APPLICATION_FILES[language].items():
            (directory / name).write_text(text)
        self.run("plan", "init", "--host-runtime", folder=directory)  # Avoid downloading a runtime.
        name = tomllib.loads((directory / "habitat/plan.toml").read_text())["package"]["name"]
        self.run("config", "apply", f"{name}.default", f"port={port}")
        self.run("pkg", "build", "--load", folder=directory)
        return directory, port


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


def wait_for_response(port: int, expected_body: str) -> None:
    """Poll the port until it returns the expected response body. Exit on timeout."""
    deadline = time.monotonic() + DEADLINE_S
    while time.monotonic() < deadline:
        with suppress(OSError), urlopen(f"http://127.0.0.1:{port}/", timeout=5) as response:
            if response.read().decode() == expected_body:
                return
        time.sleep(0.01)
    sys.exit(f"the service on port {port} did not return {expected_body!r}")


def measure(bench: Bench, language: str, change_count: int) -> list[float]:
    """Return the seconds from each edit until the service returned the new response."""
    directory, port = bench.create_application(language)
    wait_for_response(port, "answer 0")
    file, times_s = directory / next(iter(APPLICATION_FILES[language])), []
    for number in range(change_count):
        file.write_text(file.read_text().replace(f"answer {number}", f"answer {number + 1}"))
        started_at = time.monotonic()
        process = subprocess.Popen(
            [STEAD, "pkg", "build", "--load"],
            env=bench.env,
            cwd=directory,
            stderr=subprocess.PIPE,
            text=True,
        )
        wait_for_response(port, f"answer {number + 1}")
        times_s.append(time.monotonic() - started_at)
        _, stderr = process.communicate()
        if process.returncode:
            sys.exit(stderr)
    return times_s


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("kinds", nargs="*", metavar="KIND", help=", ".join(APPLICATION_FILES))
    parser.add_argument("--changes", type=int, default=5)
    parser.add_argument("--json", action="store_true")
    args = parse_arguments(parser, changes=1, kinds=["python"])
    results = {}
    with tempfile.TemporaryDirectory(prefix="stead-change-") as home:
        bench = Bench(Path(home))
        with bench.running_supervisor():
            for language in args.kinds or APPLICATION_FILES:
                if shutil.which(REQUIRED_PROGRAMS[language]) is None:
                    print(f"{language}: {REQUIRED_PROGRAMS[language]} is not installed")
                    continue
                results[language] = times_s = measure(bench, language, args.changes)
                record(
                    f"Time from a code change to the new response ({language})",
                    times_s,
                    "s",
                    at_most=GOALS_S[language],
                )
                spread = f"{min(times_s):.2f} to {max(times_s):.2f}"
                print(
                    f"{language:8} {statistics.median(times_s):5.2f} s   {spread}   goal: "
                    f"{GOALS_S[language]:g} s",
                    flush=True,
                )
    if args.json:
        print(json.dumps(results))


if __name__ == "__main__":
    main()
