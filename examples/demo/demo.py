"""Run `make demo`: build real software, deploy it to three hosts and verify each step.

Every step prints the `stead` command that it runs. A release is an edit of the source, followed by
`stead apply`. The builder keeps its deployer key, downloads and artifacts in `.demo/build`;
everything else starts empty. The demo exits with 0 only if every check passes, and it stops all
processes that it started.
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
    GUESTBOOK_SERVICES,
    HELLO_SERVICE,
    grow_to_three,
    roll_back_bad_configuration,
    roll_back_bad_release,
    roll_out,
    write_fleet_file,
)
from stage import (
    BUILD,
    DEPOT,
    HOME,
    HOST,
    HOSTS,
    LOGS,
    ORIGIN,
    PLANS,
    STEAD,
    WAIT_S,
    ClaimError,
    Demo,
    Ports,
    check,
    copy_plan,
    edit_guestbook,
    find_free_port,
    find_leftover_processes,
    get_services,
    make_environment,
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
    start_depot(demo)
    supervisor = start_supervisor(demo, ports)
    if demo.is_full_tour:
        run_first_service(demo)
    deploy_guestbook(demo, ports)
    if demo.is_full_tour:
        visitor = use_guestbook(demo, ports)
        reconfigure(demo, ports)
        edit_and_revert(demo, ports, visitor)
    others = grow_to_three(demo, ports)
    roll_back_bad_release(demo, ports)
    roll_out(demo, ports)
    if demo.is_full_tour:
        roll_back_bad_configuration(demo, ports)
    stop_everything(demo, [*others, supervisor], ports)


def start_depot(demo: Demo) -> None:
    """Start a depot, and store the environment variables that an upload to it needs."""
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
    token = json.loads(token_json)["token"]
    demo.depot_variables = {"STEAD_DEPOT_URL": depot_url, "STEAD_TOKEN": token}
    demo.stead("origin", "create", ORIGIN, root=BUILD, **demo.depot_variables)
    demo.claim(f"the depot is listening on {depot_url} and has the origin {ORIGIN}")


def start_supervisor(demo: Demo, ports: Ports) -> subprocess.Popen[bytes]:
    """Start the first supervisor, which has both roles."""
    demo.step(
        "Start a supervisor",
        "The supervisor runs unprivileged in its own root directory. It learns the depot and the "
        "keys to trust from `stead apply`.",
    )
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
        *("--hostname", HOST.name),
        *("--role", "web", "--role", "cache"),
        *listen_options,
        root=HOST,
        log="supervisor.log",
    )
    demo.stead("sup", "status", "--wait", f"{WAIT_S:g}", "--json", root=HOST)
    demo.claim("the supervisor responds on its socket")
    return supervisor


def run_first_service(demo: Demo) -> None:
    """Generate a minimal plan, and run it as a service."""
    demo.step(
        "Build a first service",
        "`stead plan init` writes a plan that prints a greeting, and `stead apply` runs it.",
    )
    demo.stead("plan", "init", str(PLANS / "hello"), root=BUILD, STEAD_ORIGIN=ORIGIN)
    write_fleet_file(demo, HELLO_SERVICE)
    demo.apply()
    demo.wait_until(
        "the service has printed its greeting",
        lambda: "Hello" in demo.stead("svc", "logs", "hello", root=HOST, show=False),
    )
    demo.run_and_print("svc", "logs", "hello", root=HOST)
    demo.claim("the first service is running, and its log contains the greeting")


def deploy_guestbook(demo: Demo, ports: Ports) -> None:
    """Apply a file with redis and the guestbook, and wait until both are ready and healthy."""
    demo.step(
        "Build and deploy two services",
        "`stead apply` builds each plan, signs and uploads the package, and starts it on the hosts "
        "with its role. Redis comes from conda-forge and Flask from PyPI, pinned by SHA-256. Later "
        "runs reuse the builds in .demo/build.",
    )
    copy_plan("redis")
    copy_plan("guestbook")
    set_host_port(HOST, ports.web)
    services = GUESTBOOK_SERVICES.format(redis_port=ports.redis, deadline_s=demo.deadline_s())
    write_fleet_file(demo, services)
    demo.apply()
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


def edit_and_revert(demo: Demo, ports: Ports, visitor: str) -> None:
    """Release an edit of the source, and return to the first release by reverting the edit."""
    demo.step(
        "Release an edit",
        "Only the plan whose sources have changed is built. The host installs the new release next "
        "to the old one, then updates the service.",
    )
    first_release = request_page(ports.page)["release"]
    original = '"entries": entries,'
    edited = '"entries": entries, "signed": book.llen("guestbook:entries"),'
    edit_guestbook(original, edited)
    demo.apply()
    response = request_page(ports.page)
    print(f"   GET {ports.page} → {json.dumps(response)}", flush=True)
    check(response.get("signed") == 1, f"the page lacks the edit: {response}")
    check(
        (response["entries"], response["title"]) == ([visitor], "Our guests"),
        f"data or configuration was lost: {response}",
    )
    demo.claim(
        f"the service was updated to {response['release']}; entries and configuration are unchanged"
    )

    demo.step(
        "Revert the edit",
        "The sources determine the release, and the depot already has the one for these sources.",
    )
    edit_guestbook(edited, original)
    demo.apply()
    release = request_page(ports.page)["release"]
    check(release == first_release, f"the service runs {release} instead of {first_release}")
    demo.claim(f"the service runs {first_release} again; nothing was built")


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
        for stale in (DEPOT, *HOSTS, LOGS, PLANS):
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
