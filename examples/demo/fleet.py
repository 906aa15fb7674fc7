"""Roll out a broken release, a good release and a bad configuration to three hosts under load."""

from __future__ import annotations

import json
import subprocess
import textwrap
import threading
import urllib.error
import urllib.parse
import urllib.request
from typing import Self

from stage import (
    HOME,
    HOST,
    HOSTS,
    ORIGIN,
    REQUEST_TIMEOUT_S,
    STEAD,
    WAIT_S,
    Demo,
    Ports,
    check,
    edit_guestbook,
    make_environment,
    request_page,
    set_host_port,
)

GROUP = "guestbook.default"
EXIT_ROLLED_BACK = 11
READY_LINE = 'return {"redis": "answers"}'
MISTYPED_READY_LINE = 'return {"redis": config["reddis"]}'
FLEET_SETTINGS = """\
fleet = {{ origin = "{origin}", depot = "{depot_url}" }}
role = {{ web = {{}}, cache = {{}} }}
"""
HELLO_SERVICE = """
[service.hello]
plan = "./plans/hello"
roles = ["web"]
update.min_healthy_time = "3s"
"""
GUESTBOOK_SERVICES = """\
config."redis.default".port = {redis_port}

[service.redis]
plan = "./plans/redis"
roles = ["cache"]
update.min_healthy_time = "3s"

[service.guestbook]
plan = "./plans/guestbook"
roles = ["web"]
binds = ["redis:redis.default"]
update = {{ min_healthy_time = "3s", deadline = "{deadline_s:.0f}s" }}
"""


def write_fleet_file(demo: Demo, services: str) -> None:
    depot_url = demo.depot_variables["STEAD_DEPOT_URL"]
    text = FLEET_SETTINGS.format(origin=ORIGIN, depot_url=depot_url) + services
    (HOME / "fleet.toml").write_text(text)
    print(textwrap.indent(text, "     "), flush=True)


def grow_to_three(demo: Demo, ports: Ports) -> list[subprocess.Popen[bytes]]:
    """Start two more supervisors in the first one's ring and return their processes."""
    demo.step(
        "Three hosts",
        "Two more supervisors join the ring with the role web, and start the guestbook unaided. "
        "All hosts share this machine, so Stead's warning that they cannot reach redis on "
        "127.0.0.1 does not apply.",
    )
    started = []
    for root, port, ring in zip(HOSTS[1:], ports.others, ports.ring[1:], strict=True):
        set_host_port(root, port)
        where = (
            "--listen-gossip",
            f"127.0.0.1:{ring}",
            "--peer",
            f"127.0.0.1:{ports.ring[0]}",
            "--http-disable",
        )
        options = ("--own-user", "--hostname", root.name, "--role", "web")
        started.append(
            demo.serve("sup", "run", *options, *where, root=root, log=f"{root.name}.log")
        )
    for root in HOSTS[1:]:
        demo.stead("sup", "status", "--wait", f"{WAIT_S:g}", "--json", root=root, show=False)
    demo.wait_until("all three hosts have joined the ring", lambda: ring_size() == 3)
    demo.wait_until("all three serve", lambda: len(get_serving_ports(ports)) == 3)
    demo.stead("apply", "fleet.toml", "--yes", root=HOST, show=False)  # Await the new hosts.
    demo.run_and_print("fleet", "status", "--check", root=HOST)
    demo.claim("three hosts run the guestbook, bound to redis on the first host")
    return started


def ring_size() -> int:
    done = subprocess.run(
        [*STEAD, "ring", "status", "--json"],
        capture_output=True,
        text=True,
        env=make_environment(HOST),
        check=False,
    )
    return int(json.loads(done.stdout)["counts"]["alive"]) if done.returncode == 0 else 0


def get_serving_ports(ports: Ports) -> list[int]:
    """Return the ports of the serving members in the census, as a load balancer would see them."""
    with urllib.request.urlopen(
        f"http://127.0.0.1:{ports.gateway}/v1/census", timeout=REQUEST_TIMEOUT_S
    ) as response:
        census = json.load(response)
    members = census["groups"].get(GROUP, {"members": []})["members"]
    return [member["exports"]["port"] for member in members if member["serving"]]


class Visitors:
    """A load generator that requests the page from the serving hosts in round-robin order."""

    def __init__(self, ports: Ports) -> None:
        self.ports, self.request_count, self.failed, self.min_serving = ports, 0, list[str](), 3
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._send_requests, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._thread.join(timeout=30)

    def _send_requests(self) -> None:
        while not self._stopped.wait(0.02):
            ports = get_serving_ports(self.ports)
            self.min_serving = min(self.min_serving, len(ports))
            try:
                request_page(f"http://127.0.0.1:{ports[self.request_count % len(ports)]}/")
            except (OSError, ValueError, ZeroDivisionError) as error:
                self.failed.append(str(error))
            self.request_count += 1


def get_rollout(demo: Demo) -> dict[str, object]:
    rollout: dict[str, object] = json.loads(
        demo.stead("rollout", "status", GROUP, "--json", root=HOST, show=False)
    )
    return rollout


def get_releases(demo: Demo) -> set[str]:
    """Return the releases of the guestbook that the three hosts run."""
    outputs = (
        demo.stead("svc", "status", "guestbook", "--json", root=root, show=False) for root in HOSTS
    )
    return {json.loads(output)[0]["release"] for output in outputs}


def roll_out(demo: Demo, ports: Ports) -> None:
    """Roll out a working release under load."""
    demo.step(
        "Roll out a corrected release under load",
        "The next edits fix the typo and add a greeting. Each host in turn drains, switches and "
        "passes its health checks.",
    )
    edit_guestbook(MISTYPED_READY_LINE, READY_LINE)
    edit_guestbook('"entries": entries,', '"entries": entries, "greeting": "welcome",')
    with Visitors(ports) as visitors:
        demo.apply()
    rollout = get_rollout(demo)
    check(
        rollout["result"] == "done",
        f"the rollout's result is {rollout['result']}: {rollout['because']}",
    )
    check(
        not visitors.failed,
        f"{len(visitors.failed)} of {visitors.request_count} requests failed: "
        f"{visitors.failed[:3]}",
    )
    check(visitors.min_serving >= 2, f"only {visitors.min_serving} hosts were serving at one point")
    check(
        all(
            request_page(f"http://127.0.0.1:{port}/").get("greeting")
            for port in get_serving_ports(ports)
        ),
        "not all hosts run the new release",
    )
    demo.claim(
        f"the new release runs on all three hosts; {visitors.request_count} requests, none failed, "
        "and at least two hosts were always serving"
    )


def roll_back_bad_release(demo: Demo, ports: Ports) -> None:
    """Check that a broken release is rolled back automatically after the first host."""
    demo.step(
        "Apply a broken release under load",
        "After this typo, the guestbook starts but never becomes ready. The first host rolls back "
        "at its deadline, and the others never start the release.",
    )
    before = get_releases(demo)
    edit_guestbook(READY_LINE, MISTYPED_READY_LINE)
    with Visitors(ports) as visitors:
        demo.apply(expected_code=EXIT_ROLLED_BACK)
        demo.wait_until("all three serve again", lambda: len(get_serving_ports(ports)) == 3)
    rollout = get_rollout(demo)
    check(rollout["result"] == "rolled back", f"the rollout's result is {rollout['result']}")
    check(
        not visitors.failed,
        f"{len(visitors.failed)} of {visitors.request_count} requests failed: "
        f"{visitors.failed[:3]}",
    )
    running = get_releases(demo)
    check(running == before, f"not all hosts rolled back: {running}")
    demo.claim(
        "the broken release was rolled back; all hosts run the previous release; "
        f"{visitors.request_count} requests, none failed"
    )


def roll_back_bad_configuration(demo: Demo, ports: Ports) -> None:
    """Check that a configuration that passes validation but breaks the service is rolled back."""
    taken = f"port = {ports.redis}\n"
    demo.step(
        "Apply a bad config value",
        "The redis port passes schema validation, so it is rolled out to one host. "
        "The guestbook fails there and is rolled back.",
    )
    refused = subprocess.run(
        [*STEAD, "config", "apply", GROUP, "--wait", f"{WAIT_S:g}"],
        input=taken,
        stdout=subprocess.PIPE,
        text=True,
        env=make_environment(HOST),
        check=False,
    )
    demo.show("config", "apply", GROUP, "--wait", f"{WAIT_S:g}", stdin=taken)
    check(refused.returncode == EXIT_ROLLED_BACK, f"the command exited with {refused.returncode}")
    shown = json.loads(demo.stead("config", "show", GROUP, "--json", root=HOST, show=False))[
        "config"
    ]
    check(
        shown["port"] != ports.redis and shown["title"] == "Our guests",
        f"the configuration is {shown}",
    )
    demo.run_and_print("rollout", "history", GROUP, root=HOST)
    demo.claim("the change was rolled back, and the previous configuration is active again")
