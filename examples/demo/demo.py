"""Run `make demo`: build real software, deploy it to three hosts and verify each step.

Every step prints the `stead` command that it runs. The origin key, sources and artifacts are cached
in `.demo/build`; everything else starts empty. The demo exits with 0 only if every check passes,
and it stops all processes that it started.
"""

from __future__ import annotations

import argparse
import json
import shutil
import signal
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager

from fleet import (
    apply_fleet_file,
    grow_to_three,
    roll_back_bad_configuration,
    roll_back_bad_release,
    roll_out,
)
from stage import (
    BUILD,
    DEPOT,
    HOME,
    HOST,
    HOSTS,
    LOGS,
    ORIGIN,
    PROJECT,
    STEAD,
    WAIT_S,
    ClaimError,
    Demo,
    Ports,
    build,
    check,
    find_free_port,
    find_leftover_processes,
    get_services,
    make_environment,
    make_second_release,
    publish,
    request_page,
    set_host_port,
)


def run_steps(demo: Demo) -> None:
    """Run all steps in order."""
    ports = Ports(
        web=find_free_port(),
        redis=find_free_port(),
        others=(find_free_port(), find_free_port()),
        ring=(find_free_port(), find_free_port(), find_free_port()),
        gateway=find_free_port(),
    )
    fingerprint = ensure_origin_key(demo)
    depot = start_depot(demo)
    redis, guestbook = build_both(demo)
    publish_both(demo, redis, guestbook, depot)
    supervisor = start_supervisor(demo, depot, fingerprint, ports)
    if demo.is_full_tour:
        run_first_service(demo, depot)
    load_both(demo, depot["STEAD_DEPOT_URL"], ports)
    if demo.is_full_tour:
        visitor = use_guestbook(demo, ports)
        reconfigure(demo, ports)
        move_to_second_release(demo, depot, ports, visitor)
    others = grow_to_three(demo, depot, ports)
    roll_back_bad_release(demo, depot, ports)
    roll_out(demo, depot, ports)
    if demo.is_full_tour:
        roll_back_bad_configuration(demo, ports)
    stop_everything(demo, [*others, supervisor], ports)


def ensure_origin_key(demo: Demo) -> str:
    """Return the origin key's fingerprint, generating the key on the first run."""
    demo.step(
        "Create an origin key",
        "Packages are signed, and a key can only sign for its own origin. "
        "This demo uses the origin `demo`.",
    )
    keys = json.loads(demo.stead("origin", "key", "list", "--json", root=BUILD, show=False))
    if not any(key["name"] == ORIGIN for key in keys):
        demo.stead("origin", "key", "generate", ORIGIN, root=BUILD)
        keys = json.loads(demo.stead("origin", "key", "list", "--json", root=BUILD, show=False))
    fingerprint = next(key["fingerprint"] for key in keys if key["name"] == ORIGIN)
    demo.claim(f"the key of {ORIGIN} is {fingerprint}")
    return str(fingerprint)


def build_both(demo: Demo) -> tuple[str, str]:
    """Build redis and the guestbook, and return their idents."""
    demo.step(
        "Package redis",
        "Redis comes from conda-forge, and each file is verified against the SHA-256 in the plan's "
        "lock file. Later runs reuse the result from .demo/build.",
    )
    redis = build(demo, PROJECT / "plans" / "redis")

    demo.step(
        "Build a web application",
        "Flask, a redis client and a WSGI server come from PyPI, each pinned by SHA-256. "
        "This takes a few seconds.",
    )
    guestbook = build(demo, PROJECT / "plans" / "guestbook")
    return redis, guestbook


def start_depot(demo: Demo) -> dict[str, str]:
    """Start a depot and return the environment variables needed to publish to it."""
    demo.step(
        "Start a depot",
        "The depot is one process with a SQLite file and a directory. It needs no configuration.",
    )
    depot_url = f"http://127.0.0.1:{find_free_port()}"
    demo.serve(
        "depot",
        "serve",
        "--data",
        str(DEPOT),
        "--listen",
        depot_url.removeprefix("http://"),
        root=BUILD,
        log="depot.log",
    )
    demo.wait_until(
        "the depot responds",
        lambda: urllib.request.urlopen(f"{depot_url}/v1/status", timeout=5).status == 200,  # noqa: S310
    )
    token_json = demo.stead(
        "depot",
        "token",
        "create",
        "--data",
        str(DEPOT),
        "--account",
        "you",
        "--scope",
        "admin",
        "--expires",
        "1d",
        "--json",
        root=BUILD,
    )
    depot = {"STEAD_DEPOT_URL": depot_url, "STEAD_TOKEN": json.loads(token_json)["token"]}
    demo.stead("origin", "create", ORIGIN, root=BUILD, **depot)
    demo.claim(f"the depot is listening on {depot_url} and has the origin {ORIGIN}")
    return depot


def publish_both(demo: Demo, redis: str, guestbook: str, depot: dict[str, str]) -> None:
    """Publish both packages to the unstable and stable channels."""
    demo.step(
        "Publish both packages",
        "Hosts follow a channel of the depot, in this case `stable`.",
    )
    publish(demo, redis, depot)
    publish(demo, guestbook, depot)


def start_supervisor(
    demo: Demo, depot: dict[str, str], fingerprint: str, ports: Ports
) -> subprocess.Popen[bytes]:
    """Start a supervisor that trusts the origin key."""
    depot_url = depot["STEAD_DEPOT_URL"]
    demo.step(
        "Start a supervisor",
        "The supervisor runs unprivileged in its own root directory. "
        "The demo verifies the origin key's fingerprint.",
    )
    public = {"STEAD_DEPOT_URL": depot_url}
    downloaded = json.loads(
        demo.stead("origin", "key", "download", ORIGIN, "--json", root=HOST, **public)
    )
    check(
        fingerprint in {key["fingerprint"] for key in downloaded},
        f"the depot serves a different key: {downloaded}",
    )
    demo.claim("the depot serves the key that the demo generated")
    listen_options = (
        "--listen-gossip",
        f"127.0.0.1:{ports.ring[0]}",
        "--listen-http",
        f"127.0.0.1:{ports.gateway}",
    )
    supervisor = demo.serve(
        "sup",
        "run",
        "--own-user",
        "--update-period",
        "1",
        "--url",
        depot_url,
        *("--role", "web", "--role", "cache"),
        *listen_options,
        root=HOST,
        log="supervisor.log",
    )
    demo.stead("sup", "status", "--wait", f"{WAIT_S:g}", "--json", root=HOST)
    demo.claim("the supervisor responds on its socket")
    return supervisor


def run_first_service(demo: Demo, depot: dict[str, str]) -> None:
    """Generate a minimal plan, and run it as a service."""
    demo.step(
        "Build a first service",
        "`stead plan init` writes a plan that prints a greeting. The build takes a few seconds.",
    )
    shutil.rmtree(HOME / "plans" / "hello", ignore_errors=True)
    demo.stead("plan", "init", str(HOME / "plans" / "hello"), root=BUILD)
    hello = build(demo, HOME / "plans" / "hello")
    publish(demo, hello, depot)
    demo.stead("svc", "load", f"{ORIGIN}/hello", "--wait", f"{WAIT_S:g}", root=HOST)
    demo.wait_until(
        "the service has printed its greeting",
        lambda: "Hello" in demo.stead("svc", "logs", "hello", root=HOST, show=False),
    )
    demo.run_and_print("svc", "logs", "hello", root=HOST)
    demo.claim("the first service is running, and its log contains the greeting")
    demo.stead("svc", "unload", "hello", root=HOST)


def load_both(demo: Demo, depot_url: str, ports: Ports) -> None:
    """Declare redis and the guestbook, and wait until both are ready and healthy."""
    demo.step(
        "Declare both services",
        "A fleet file says which roles run which services. This host has both roles.",
    )
    set_host_port(HOST, ports.web)
    apply_fleet_file(demo, depot_url, ports)
    demo.wait_until(
        "both services are ready and healthy",
        lambda: (
            {name: (row["ready"], row["health"]) for name, row in get_services(demo).items()}
            == {"redis": (True, "healthy"), "guestbook": (True, "healthy")}
        ),
    )
    demo.run_and_print("svc", "status", root=HOST)
    demo.claim("redis and guestbook are ready and healthy")


def use_guestbook(demo: Demo, ports: Ports) -> str:
    """Sign the guestbook, read the entry back and return the visitor's name."""
    demo.step(
        "Use the application",
        "One request writes to redis through the web application, and another reads the entry "
        "back.",
    )
    visitor = f"a visitor at {time.strftime('%H:%M:%S')}"
    request_page(ports.page, {"name": visitor})
    response = request_page(ports.page)
    print(f"   GET {ports.page} → {json.dumps(response)}", flush=True)
    check(response["entries"] == [visitor], f"{response} does not show {visitor!r}")
    stored = demo.stead(
        "pkg",
        "exec",
        f"{ORIGIN}/redis",
        "redis-cli",
        "-p",
        str(ports.redis),
        "lrange",
        "guestbook:entries",
        "0",
        "-1",
        root=HOST,
    )
    check(stored.strip() == visitor, f"redis contains {stored!r}")
    demo.claim("the application stored the entry in redis and read it back; redis-cli shows it too")
    return visitor


def reconfigure(demo: Demo, ports: Ports) -> None:
    """Check that a valid configuration change is applied and an invalid one is rejected."""
    demo.step(
        "Change one config value",
        "The change is validated against the package's schema, rendered, and reloaded by the "
        "running process.",
    )
    before = get_services(demo)["guestbook"]["pid"]
    demo.stead("config", "apply", "guestbook.default", root=HOST, stdin='title = "Our guests"\n')
    demo.wait_until(
        "the page has the new title", lambda: request_page(ports.page)["title"] == "Our guests"
    )
    check(get_services(demo)["guestbook"]["pid"] == before, "the process was restarted")
    demo.claim("the page's title is `Our guests`; the process was not restarted")
    refused = subprocess.run(
        [*STEAD, "config", "apply", "guestbook.default"],
        input='titel = "Oops"\n',
        capture_output=True,
        text=True,
        env=make_environment(HOST),
        check=False,
    )
    demo.show("config", "apply", "guestbook.default", stdin='titel = "Oops"\n')
    print("   " + refused.stderr.strip().replace("\n", "\n   "), flush=True)
    check(
        refused.returncode == 3 and request_page(ports.page)["title"] == "Our guests",
        f"a misspelled key was accepted ({refused.returncode})",
    )
    demo.claim("a misspelled key is rejected with a suggestion, and nothing changed")


def move_to_second_release(demo: Demo, depot: dict[str, str], ports: Ports, visitor: str) -> None:
    """Update the guestbook by promoting a second release."""
    demo.step(
        "Publish a second release",
        "The host follows the channel: it installs the new release next to the old one, then "
        "updates the service.",
    )
    second = build(demo, make_second_release())
    publish(demo, second, depot)
    demo.wait_until(
        "the page comes from the second release",
        lambda: request_page(ports.page)["release"] == "/".join(second.split("/")[2:]),
    )
    demo.wait_until(
        "the second release is healthy",
        lambda: get_services(demo)["guestbook"]["health"] == "healthy",
    )
    response = request_page(ports.page)
    print(f"   GET {ports.page} → {json.dumps(response)}", flush=True)
    check(
        (response["signed"], response["entries"], response["title"])
        == (1, [visitor], "Our guests"),
        f"data or configuration was lost: {response}",
    )
    demo.claim(f"the service was updated to {second}; entries and configuration are unchanged")


def stop_everything(demo: Demo, supervisors: list[subprocess.Popen[bytes]], ports: Ports) -> None:
    """Stop all supervisors and check that no process or open port remains."""
    demo.step(
        "Stop everything", "Each supervisor stops its services in order; nothing is left running."
    )
    for root, supervisor in zip([*HOSTS[1:], HOST], supervisors, strict=True):
        demo.stead("sup", "term", root=root, show=root is HOST)
        supervisor.wait()
        check(supervisor.returncode == 0, f"the supervisor exited with {supervisor.returncode}")
        demo.children.remove(supervisor)
    demo.stop()
    left = find_leftover_processes()
    check(not left, f"still running: {left}")
    for port in (ports.web, ports.redis, *ports.others):
        with socket.socket() as probe:
            check(probe.connect_ex(("127.0.0.1", port)) != 0, f"port {port} is still open")
    demo.claim("all supervisors exited with 0, all ports are closed, no process is left")


@contextmanager
def lock_demo_directory() -> Iterator[None]:
    """Lock and reset the demo's directory, so that concurrent runs cannot interfere."""
    import fcntl

    HOME.mkdir(parents=True, exist_ok=True)
    with (HOME / "LOCK").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise ClaimError(f"another demo is running in {HOME}") from None
        for stale in (DEPOT, *HOSTS, LOGS):
            shutil.rmtree(stale, ignore_errors=True)
        LOGS.mkdir()
        yield


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--full", action="store_true", help="add more steps, and show the output of each command"
    )
    demo = Demo(is_full_tour=parser.parse_args().full)
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(143))
    print(demo.colorize("1", "Stead: from two plans to running, healthy services."), flush=True)
    print(f"Everything stays under {HOME}", flush=True)
    try:
        with lock_demo_directory():
            run_steps(demo)
    except (ClaimError, OSError) as failure:
        print(f"\n{demo.colorize('31', 'failed:')} {failure}\n  logs: {LOGS}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("\nstopped; nothing is left running", file=sys.stderr)
        return 130
    finally:
        demo.stop()
    seconds = time.monotonic() - demo.started_s
    print(
        f"\n{demo.colorize('1;32', f'All {demo.claims} claims checked')} in {seconds:.0f} s. Next: "
        + ("docs/index.md" if demo.is_full_tour else "make demo FULL=1, or docs/index.md")
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
