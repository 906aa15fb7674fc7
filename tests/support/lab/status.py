"""Helpers that make the sample application fail, send it traffic, and read its status."""

from __future__ import annotations

import json
import subprocess
import time
from contextlib import contextmanager

from tests.support.lab.deployments import DOMAIN
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit


def read_services(lab: Lab, host: str) -> dict[str, dict]:
    """Return the status of each service on a host, by service name."""
    return {
        row["service"]: row for row in json.loads(lab.run(host, "stead svc status --json").stdout)
    }


READ_REQUEST = "while (my $line = <$client>)"
ERROR_RESPONSE_TEMPLATE = r"""my $request = <$client> // "";
    if (CONDITION) {
        while (<$client>) { last if $_ eq "\r\n" }
        print $client "HTTP/1.1 STATUS No\r\nConnection: close\r\n\r\nbroken";
        close $client;
        next;
    }
    """


def break_server(laptop, condition, status=500):
    """Commit a change that makes the server return `status` when a Perl condition is true."""
    code = ERROR_RESPONSE_TEMPLATE.replace("STATUS", str(status)).replace("CONDITION", condition)
    laptop.commit("server.pl", READ_REQUEST, code + READ_REQUEST)


@contextmanager
def generate_load(lab, hosts, rate):
    """Request /cart from each host `rate` times per second, and collect the status codes."""
    codes, clients = [], []
    for host in hosts:
        command = [
            *("curl", "-s", "--noproxy", "*", "--cacert", lab.folder / "root.pem"),
            *("--resolve", f"{DOMAIN}:443:{lab.address(host)}", "--rate", f"{rate * 60:.0f}/m"),
            *("-w", "%{stderr}%{http_code}\n", f"https://{DOMAIN}/cart?[1-{rate * 900:.0f}]"),
        ]
        log = (lab.folder / f"{host}.codes").open("w+")
        client = subprocess.Popen([*lab.nsenter, *command], stdout=subprocess.DEVNULL, stderr=log)
        clients.append((client, log))
    try:
        yield codes
    finally:
        for client, log in clients:
            client.terminate()
            client.wait()
            with log:
                log.seek(0)
                codes += log.read().split()


def read_status(laptop, *options):
    """Return the exit code and the output of `stead status`."""
    process = laptop.start("status", *options)
    output, _ = process.communicate()
    return process.returncode, output


def await_first_problem(laptop, *options):
    """Wait up to 30 s for `stead status` to fail, and return the first line of its output."""
    deadline = time.monotonic() + 30
    while True:
        has_time = time.monotonic() < deadline
        code, output = read_status(laptop, *options)
        if code:
            assert code == Exit.PROBLEM_FOUND, output
            return output.splitlines()[0]
        assert has_time, output
        time.sleep(3)
