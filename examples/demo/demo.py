"""Run `make demo`: deploy an API and replicated PostgreSQL to three hosts, and then break things.

The demo prints the real output of each command, and exits with 0 only if all of its checks pass. It
stops every process that it has started. Later runs reuse the builds in `.demo/build`.
"""

from __future__ import annotations

import fcntl
import os
import pwd
import shutil
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from customers import Customers, Tally, list_api_ports, send
from hosts import Hosts
from stage import (
    BUILD,
    CLONE,
    HOME,
    PROJECT,
    RUN,
    ClaimError,
    check,
    colorize,
    query,
    run_git,
    run_shown,
    show_claim,
    show_command,
    show_step,
    wait_until,
)

EXIT_ROLLED_BACK = 11
SOURCE = CLONE / "api/app/orders.py"
HEALTH_ROUTE = """\
        if self.path == "/health":
"""
LIST_ROUTE = """\
        if self.path == "/orders":
            with psycopg.connect(**CONFIG["database"]) as connection:
                numbers = [number for (number,) in connection.execute("SELECT number FROM orders")]
            self.send_response(HTTPStatus.OK)
            self.end_headers()
            self.wfile.write(json.dumps(numbers).encode())
        elif self.path == "/health":
"""
STEADY_S = 2.0  # After a failover, no order must fail for this long.


def create_clone(hosts: Hosts) -> None:
    """Create the repository of the shop, with the fleet file and the plans."""
    shutil.copytree(PROJECT / "examples/three-tier/api", CLONE / "api")
    # This plan has a lock file, so later runs need no network.
    shutil.copytree(PROJECT / "plans/postgresql", CLONE / "postgresql")
    started_s = time.monotonic()
    query(hosts.members[0].root, "sup", "status")
    # A slow machine needs longer to start the API, which must not cause a rollback.
    deadline_s = max(8, round(25 * (time.monotonic() - started_s)))
    text = Path(__file__).with_name("fleet.toml").read_text()
    text = text.replace("DEPOT_URL", hosts.depot_url).replace("DEADLINE", f"{deadline_s}s")
    (CLONE / "fleet.toml").write_text(text)
    run_git("init", "--quiet", "--initial-branch=main")
    run_git("config", "user.name", "You")
    run_git("config", "user.email", "you@example.org")
    run_git("add", ".")
    run_git("commit", "--quiet", "--message", "Describe the fleet")


def commit_edit(old: str, new: str, message: str) -> None:
    text = SOURCE.read_text()
    check(text.count(old) == 1, f"{SOURCE} does not contain {old!r} exactly once")
    SOURCE.write_text(text.replace(old, new))
    show_command("git", "commit", "-am", message)
    run_git("commit", "--quiet", "-am", message)


def apply(hosts: Hosts, *options: str, expected_code: int = 0) -> None:
    root = hosts.members[0].root
    run_shown(root, "apply", *options, expected_code=expected_code, **hosts.variables)


def get_group(root: Path, name: str) -> dict[str, object]:
    groups: list[dict[str, object]] = query(root, "fleet", "status")["groups"]
    return next(row for row in groups if row["group"] == f"{name}.default")


def claim_no_failure(outcome: str, tally: Tally) -> None:
    check(tally.stored and not tally.failed, f"{tally.failed} orders have failed")
    show_claim(f"{outcome}, and none of {tally.stored} orders failed meanwhile")


def deploy(hosts: Hosts) -> None:
    show_step("1. One file starts an API and replicated PostgreSQL on three hosts")
    apply(hosts, "--yes")
    check(len(list_api_ports(hosts.members[0])) == 3, "not every host serves the API")


def release_good_commit(hosts: Hosts, customers: Customers) -> None:
    show_step("2. A good commit reaches one host after the other, under load")
    first = hosts.members[0]
    commit_edit(HEALTH_ROUTE, LIST_ROUTE, "List the orders")
    with customers.ordering(first) as tally:
        apply(hosts)
    listings = [send("GET", port, "/orders") for port in list_api_ports(first)]
    check(len(listings) == 3 and all(listings), "not every host lists the orders")
    claim_no_failure("all hosts have the new page", tally)


def release_bad_commit(hosts: Hosts, customers: Customers) -> None:
    show_step("3. A bad commit stops at the first host, and is rolled back")
    first = hosts.members[0]
    good_releases = get_group(first.root, "api")["releases"]
    commit_edit("SELECT FROM orders LIMIT", "SELECT FROM ordres LIMIT", "Misspell a table")
    with customers.ordering(first) as tally:
        apply(hosts, expected_code=EXIT_ROLLED_BACK)
    group = get_group(first.root, "api")
    check((group["releases"], group["healthy"]) == (good_releases, 3), f"the API is {group}")
    claim_no_failure("all hosts run the good release", tally)
    show_command("git", "revert", "HEAD")
    run_git("revert", "--no-commit", "HEAD")
    run_git("commit", "--quiet", "--no-edit")
    apply(hosts)


def lose_leader(hosts: Hosts, customers: Customers) -> None:
    name = get_group(hosts.members[0].root, "postgresql")["leader"]
    show_step(f"4. The database's leader, {name}, loses power")
    leader = next(host for host in hosts.members if host.name == name)
    survivor = next(host for host in hosts.members if host is not leader)
    with customers.ordering(survivor) as tally:
        wait_until("orders are stored", lambda: tally.stored)
        lost_s = time.monotonic()
        leader.cut_power()
        wait_until("orders fail", lambda: tally.failed)
        stored = tally.stored
        wait_until(
            "orders are stored again",
            lambda: (
                tally.stored > stored + 1 and time.monotonic() > tally.last_failure_s + STEADY_S
            ),
        )
    run_shown(survivor.root, "fleet", "status")
    missing = customers.confirmed - set(send("GET", list_api_ports(survivor)[0], "/orders"))
    check(not missing, f"{len(missing)} confirmed orders are lost")
    show_claim(
        f"writes resumed after {tally.last_failure_s - lost_s:.0f} s, and the new leader has all "
        f"{len(customers.confirmed)} confirmed orders"
    )


@contextmanager
def lock_directory() -> Iterator[None]:
    """Lock and reset the demo's directory, so that concurrent runs cannot interfere."""
    BUILD.mkdir(parents=True, exist_ok=True)
    with (HOME / "LOCK").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise ClaimError(f"another demo is running in {HOME}") from None
        for stale in (CLONE, RUN):
            shutil.rmtree(stale, ignore_errors=True)
        yield


def run_steps() -> None:
    hosts, customers = Hosts(), Customers()
    try:
        hosts.start()
        create_clone(hosts)
        deploy(hosts)
        release_good_commit(hosts, customers)
        release_bad_commit(hosts, customers)
        lose_leader(hosts, customers)
    finally:
        hosts.stop()


def main() -> int:
    if os.geteuid() == 0:  # PostgreSQL refuses to run as root, and the demo must create no users.
        mapping = ("--map-user=nobody", f"--map-group={pwd.getpwnam('nobody').pw_gid}")
        os.environ["LOGNAME"] = "nobody"
        os.execvp("unshare", ["unshare", *mapping, sys.executable, __file__])  # noqa: S606
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(143))
    try:
        with lock_directory():
            run_steps()
    except (ClaimError, OSError) as failure:
        print(f"{colorize('31', 'failed:')} {failure}\n  logs: {RUN}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("stopped; nothing is left running", file=sys.stderr)
        return 130
    print("All checks passed, and nothing is left running. Next: docs/tutorials/fleet.md")
    return 0


if __name__ == "__main__":
    sys.exit(main())
