"""From one changed line of an application to the new answer of its service: `benchmarks/change.py [KIND …] [--changes 5]`.

A supervisor on loopback runs each application. After a change `stead pkg build --load` runs, and a client asks until the answer is new.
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
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.quick import arguments
from benchmarks.report.figure import record

STEAD = str(Path(sys.executable).with_name("stead"))
DEADLINE_S = 120.0
GOALS_S = {"python": 3.0, "node": 3.0, "go": 6.0}
FILES = {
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
        "package.json": '{"name": "node", "version": "1.0.0", "scripts": {"start": "node server.js"}}',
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
NEEDS = {"python": "python3", "node": "node", "go": "go"}


class Bench:
    """A root with a key, and a supervisor that runs services as this user."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.env = {name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_", "PYTHON"))}
        self.env |= {"STEAD_ROOT": str(home / "root"), "STEAD_ORIGIN": "bench"}
        self.run("origin", "key", "generate", "bench")

    def run(self, *command: str, folder: Path | None = None) -> str:
        done = subprocess.run([STEAD, *command], env=self.env, cwd=folder or self.home, capture_output=True, text=True, check=False)
        if done.returncode:
            sys.exit(f"stead {' '.join(command)}\n{done.stderr}")
        return done.stderr

    @contextmanager
    def supervisor(self) -> Iterator[None]:
        command = [STEAD, "sup", "run", "--own-user", "--listen-http", "127.0.0.1:0", "--listen-gossip", "127.0.0.1:0"]
        with (self.home / "supervisor.log").open("w") as log:
            process = subprocess.Popen(command, env=self.env, cwd=self.home, stdout=log, stderr=log)
        try:
            self.run("sup", "status", "--wait", "60")
            yield
        finally:
            self.run("sup", "term")
            process.wait(DEADLINE_S)

    def application(self, kind: str) -> tuple[Path, int]:
        """A folder with a plan, and the port at which its service answers."""
        folder, port = self.home / kind, free_port()
        folder.mkdir()
        for name, text in FILES[kind].items():
            (folder / name).write_text(text)
        (folder / ".env.example").write_text(f"PORT={port}\n")
        self.run("plan", "init", "--host-runtime", folder=folder)  # nothing is fetched
        self.run("pkg", "build", "--load", folder=folder)
        return folder, port


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


def await_answer(port: int, wanted: str) -> None:
    """Ask until the answer is the wanted one."""
    ends = time.monotonic() + DEADLINE_S
    while time.monotonic() < ends:
        with suppress(OSError), urlopen(f"http://127.0.0.1:{port}/", timeout=5) as answer:
            if answer.read().decode() == wanted:
                return
        time.sleep(0.01)
    sys.exit(f"no {wanted!r} at port {port}")


def measure(bench: Bench, kind: str, changes: int) -> list[float]:
    """Seconds from each change to its answer."""
    folder, port = bench.application(kind)
    await_answer(port, "answer 0")
    file, found = folder / next(iter(FILES[kind])), []
    for number in range(changes):
        file.write_text(file.read_text().replace(f"answer {number}", f"answer {number + 1}"))
        began = time.monotonic()
        process = subprocess.Popen([STEAD, "pkg", "build", "--load"], env=bench.env, cwd=folder, stderr=subprocess.PIPE, text=True)
        await_answer(port, f"answer {number + 1}")
        found.append(time.monotonic() - began)
        _, said = process.communicate()
        if process.returncode:
            sys.exit(said)
    return found


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("kinds", nargs="*", metavar="KIND", help=", ".join(FILES))
    options.add_argument("--changes", type=int, default=5)
    options.add_argument("--json", action="store_true")
    given = arguments(options, changes=1, kinds=["python"])
    results = {}
    with tempfile.TemporaryDirectory(prefix="stead-change-") as home:
        bench = Bench(Path(home))
        with bench.supervisor():
            for kind in given.kinds or FILES:
                if shutil.which(NEEDS[kind]) is None:
                    print(f"{kind}: {NEEDS[kind]} is not installed")
                    continue
                results[kind] = found = measure(bench, kind, given.changes)
                record(kind, found, "s", at_most=GOALS_S[kind])
                spread = f"{min(found):.2f} to {max(found):.2f}"
                print(f"{kind:8} {statistics.median(found):5.2f} s   {spread}   goal: {GOALS_S[kind]:g} s", flush=True)
    if given.json:
        print(json.dumps(results))


if __name__ == "__main__":
    main()
