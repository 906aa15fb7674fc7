"""Rings of real supervisors whose dashboard a browser test watches."""

from __future__ import annotations

import os
import signal
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path

from playwright.async_api import Locator, Page

from hart.ident import Ident
from hart.keys.cache import generate_ring_key
from tests.support.browser import browser_page
from tests.support.fleet.dashboard import TIMEOUT_MS
from tests.support.fleet.fleet import Fleet, fleet
from tests.support.fleet.sign_in import sign_in
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package

# The service prints five numbered lines a second.
COUNTER = '#!/bin/sh\ni=0\nwhile :; do i=$((i + 1)); echo "line $i"; sleep 0.2; done\n'


@contextmanager
def watched_ring(path: Path, count: int) -> Iterator[Fleet]:
    """Start the hosts h1, h2 and so on, which run `web`, and a watcher that serves the pages."""
    key = generate_ring_key("prod", "20260101000000").text()
    hostnames = [*(f"h{number + 1}" for number in range(count)), "watcher"]
    with fleet(
        path,
        count,
        environ=lambda _: {"STEAD_RING_KEY": key},
        extra_arguments=["--no-mdns"],
        hostnames=hostnames,
    ) as ring:
        yield ring


def create_token(host: RealSupervisor) -> str:
    return str(host.send_command("sup token create", name="ann", role="operate")["token"])


@asynccontextmanager
async def open_dashboard(
    ring: Fleet, path: str, *, token: str = "", expected: str = ""
) -> AsyncIterator[Page]:
    """Yield a page of the watcher's dashboard. `expected` is as in `browser_page`."""
    async with browser_page(f"http://127.0.0.1:{ring.gateways[-1]}", expected=expected) as page:
        await sign_in(page, token or create_token(ring.watcher))
        await page.goto(path)
        yield page


def get_member_id(host: RealSupervisor) -> str:
    return str(host.send_command("sup status")["member_id"])


def build_service_path(host: RealSupervisor, service: str = "web") -> str:
    return f"/hosts/{get_member_id(host)}/services/{service}"


def load_script(host: RealSupervisor, name: str, script: str) -> None:
    """Run a shell script as a service."""
    files = {"hooks/run": script, "service.toml": ""}
    install_package(host.root, f"t/{name}/1.0/20260101000000", files=files)
    host.load(f"t/{name}")


def deploy_fragile_release(ring: Fleet) -> Path:
    """Roll out a release, and return the file that makes it fail its health check on h1."""
    release = ring.install_release(2, fails="when told")
    ring.deploy(release)
    assert ring.wait_for_rollout()["result"] == "done"
    return ring.members[0].root.package(Ident.parse(release)) / "sick"


def kill_host(host: RealSupervisor) -> None:
    """Kill a host's holder, supervisor and services, so that it cannot leave the ring."""
    services = [row["pid"] for row in host.send_command("status") if row["pid"]]
    for pid in (host.process.pid, host.send_command("sup status")["pid"], *services):
        with suppress(ProcessLookupError):  # It has exited with its parent.
            os.kill(pid, signal.SIGKILL)


@contextmanager
def hang(host: RealSupervisor) -> Iterator[None]:
    """Suspend a supervisor, whose ports then accept connections but never respond."""
    pid = host.send_command("sup status")["pid"]
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        with suppress(ProcessLookupError):  # The holder has replaced it.
            os.kill(pid, signal.SIGCONT)


async def wait_for_refreshes(page: Page, count: int = 1) -> None:
    """Wait until the page has shown this number of further responses."""
    for _ in range(count):
        await page.evaluate(
            """(timeout) => new Promise((resolve, reject) => {
                document.addEventListener("htmx:after:swap", () => resolve(), {once: true});
                setTimeout(() => reject(new Error("the page did not refresh")), timeout);
            })""",
            TIMEOUT_MS,
        )


async def open_confirmation(page: Page, label: str) -> Locator:
    """Click a button that asks for confirmation, and return the confirmation."""
    await page.locator("summary").get_by_text(label, exact=True).first.click()
    return page.locator("details.confirm[open]")
