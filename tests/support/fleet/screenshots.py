"""Regenerate the manual's screenshots from real servers on loopback: `make screenshots`."""

from __future__ import annotations

import asyncio
import tempfile
from pathlib import Path

from hart.ident import Ident
from hart.keys.cache import generate_ring_key
from tests.support.browser import browser_page
from tests.support.depot.artifacts import artifact
from tests.support.depot.running_depot import running_depot
from tests.support.fleet.dashboard import empty_depot
from tests.support.fleet.fleet import GROUP, fleet
from tests.support.fleet.sign_in import sign_in
from tests.support.paths import PROJECT
from tests.support.ring.large_ring import write_sample_metrics

IMAGES = PROJECT / "docs/images"


async def capture(url: str, paths: dict[str, str], token: str | None = None) -> None:
    """Save a screenshot of each path under its name."""
    async with browser_page(url, scripts=False) as page:
        await page.set_viewport_size({"width": 1200, "height": 760})
        if token is not None:
            await sign_in(page, token)
        for name, path in paths.items():
            await page.goto(path)
            await page.screenshot(path=IMAGES / f"{name}.png")


def capture_fleet(directory: Path) -> None:
    """Show three hosts after a rollout. The graphs show generated sample metrics."""
    key = generate_ring_key("prod", "20260101000000").text()
    names = ["web1", "web2", "web3", "admin"]
    with empty_depot() as depot:
        environ = {"STEAD_RING_KEY": key, "STEAD_DEPOT_URL": depot}
        with fleet(
            directory,
            3,
            environ=lambda _: environ,
            extra_arguments=["--no-mdns", "--own-user"],
            hostnames=names,
        ) as hosts:
            for host in (*hosts.members, hosts.watcher):
                write_sample_metrics(host.settings.metrics_path, [GROUP])
            hosts.members[0].send_command(
                "deploy start", group=GROUP, release=hosts.install_release(2), by="ann"
            )
            hosts.wait_for_rollout(hosts.members[0])
            token = hosts.watcher.send_command("sup token create", name="ann", role="operate")[
                "token"
            ]
            hosts.until(
                "every host has the token",
                lambda: all(host.send_command("sup token list") for host in hosts.members),
            )
            member = hosts.members[0].send_command("sup status")["member_id"]
            paths = {"fleet": "/", "service": f"/hosts/{member}/services/web"}
            asyncio.run(capture(f"http://127.0.0.1:{hosts.gateways[-1]}", paths, token))


async def capture_depot(directory: Path) -> None:
    """Show a package with several releases."""
    async with running_depot(directory / "depot") as depot:
        token = await depot.create_acme_origin("ada")
        manifest = "# acme / shop\nThe online shop\n\n* __License__: MIT\n"
        for number in range(4):
            ident = Ident("acme", "shop", f"1.{number}.0", f"2026010{number + 1}120000")
            package = artifact(directory / "packages", ident, manifest=manifest)
            await depot.upload(package, token)
            if number < 3:
                await depot.promote(package, "stable", token)
        await capture(depot.url, {"depot": "/pkgs/acme/shop"})


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        capture_fleet(Path(temporary))
        asyncio.run(capture_depot(Path(temporary)))
