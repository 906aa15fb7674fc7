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
    build,
    check,
    get_services,
    make_broken_release,
    make_corrected_release,
    make_environment,
    publish,
    request_page,
    set_host_port,
)

GROUP = "guestbook.default"
FLEET_FILE = """\
fleet.depot = "{depot_url}"
role = {{ web = {{}}, cache = {{}} }}
config."redis.default".port = {redis_port}

[service.redis]
ident = "{origin}/redis"
roles = ["cache"]

[service.guestbook]
ident = "{origin}/guestbook"
roles = ["web"]
binds = ["redis:redis.default"]
update_strategy = "rolling"
update_condition = "track-channel"
update = {{ min_healthy_time = "3s", deadline = "{deadline_s:.0f}s" }}
"""


def apply_fleet_file(demo: Demo, depot_url: str, ports: Ports) -> None:
    text = FLEET_FILE.format(
        origin=ORIGIN, depot_url=depot_url, redis_port=ports.redis, deadline_s=demo.deadline_s()
    )
    (HOME / "fleet.toml").write_text(text)
    print(textwrap.indent(text, "     "), flush=True)
    demo.stead("apply", "fleet.toml", "--yes", root=HOST)


def grow_to_three(demo: Demo, depot: dict[str, str], ports: Ports) -> list[subprocess.Popen[bytes]]:
    """Start two more supervisors in the first one's ring and return their processes."""
    demo.step(
        "Three hosts",
        "Two more supervisors join the ring with the role web, and start the guestbook unaided.",
    )
    started = []
    for root, port, ring in zip(HOSTS[1:], ports.others, ports.ring[1:], strict=True):
        demo.stead(
            "origin",
            "key",
            "download",
            ORIGIN,
            root=root,
            show=False,
            STEAD_DEPOT_URL=depot["STEAD_DEPOT_URL"],
        )
        set_host_port(root, port)
        where = (
            "--listen-gossip",
            f"127.0.0.1:{ring}",
            "--peer",
            f"127.0.0.1:{ports.ring[0]}",
            "--http-disable",
        )
        options = ("--own-user", "--update-period", "1", "--role", "web")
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


def watch_rollout(demo: Demo, target: str) -> dict[str, object]:
    """Print the progress of the rollout to `target` and return its final status."""
    demo.wait_until(
        "the rollout has started", lambda: str(get_rollout(demo).get("to", "")).startswith(target)
    )
    demo.run_and_print("rollout", "status", GROUP, "--watch", root=HOST)
    return get_rollout(demo)


def roll_out(demo: Demo, depot: dict[str, str], ports: Ports) -> None:
    """Roll out a working release under load."""
    demo.step(
        "Roll out a corrected release under load",
        "One host polls the depot and tells the ring. Each host in turn drains, switches and "
        "passes its health checks.",
    )
    corrected = build(demo, make_corrected_release())
    with Visitors(ports) as visitors:
        publish(demo, corrected, depot)
        rollout = watch_rollout(demo, corrected)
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
        f"{corrected} runs on all three hosts; {visitors.request_count} requests, none failed, "
        "and at least two hosts were always serving"
    )


def roll_back_bad_release(demo: Demo, depot: dict[str, str], ports: Ports) -> None:
    """Check that a broken release is rolled back automatically after the first host."""
    demo.step(
        "Publish a broken release",
        "The release starts but never becomes ready. The first host rolls back at its deadline, "
        "and "
        "the others never start it.",
    )
    before = get_services(demo)["guestbook"]["release"]
    broken = build(demo, make_broken_release())
    with Visitors(ports) as visitors:
        publish(demo, broken, depot)
        rollout = watch_rollout(demo, broken)
        demo.wait_until("all three serve again", lambda: len(get_serving_ports(ports)) == 3)
    check(rollout["result"] == "rolled back", f"the rollout's result is {rollout['result']}")
    check(
        not visitors.failed,
        f"{len(visitors.failed)} of {visitors.request_count} requests failed: "
        f"{visitors.failed[:3]}",
    )
    running = {
        json.loads(demo.stead("svc", "status", "guestbook", "--json", root=root, show=False))[0][
            "release"
        ]
        for root in HOSTS
    }
    check(
        running == {before},
        f"not all hosts rolled back: {running}",
    )
    demo.claim(
        f"{broken} reached one host and is quarantined; all hosts run the previous release; "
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
    check(refused.returncode == 11, f"the command exited with {refused.returncode}")
    shown = json.loads(demo.stead("config", "show", GROUP, "--json", root=HOST, show=False))[
        "config"
    ]
    check(
        shown["port"] != ports.redis and shown["title"] == "Our guests",
        f"the configuration is {shown}",
    )
    demo.run_and_print("rollout", "history", GROUP, root=HOST)
    demo.claim("the change was rolled back, and the previous configuration is active again")
