"""Show the services that contain certain components, for `pkg where` and `pkg audit`."""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct, to_builtins

from depot.cli.options import run_with_depot
from depot.client import lifecycle
from depot.client.api import Depot
from depot.messages import HostedService, Inventory
from hart.evidence.components import Purl, Selector
from hart.ident import Ident
from steadlib.cli.console import say, show_json, show_rows, warn
from steadlib.errors import EXIT_DIFFERS, NotFoundError
from steadlib.listing import summarize_names

LISTED_NAMES_MAX = 10


class Impact(Struct):
    """The services that need a fix, and the gaps in that answer."""

    services: list[HostedService]
    rebuild: list[str]  # The plans, as ORIGIN/NAME.
    unreported_hosts: list[str]
    unchecked_hosts: list[str]
    unchecked_releases: list[str]

    @property
    def has_gaps(self) -> bool:
        return bool(self.unchecked_hosts or self.unchecked_releases)


def fetch_inventory(depot: Depot, component: str = "") -> Inventory:
    """Return what the rings report. Raise NotFoundError if none does."""
    inventory = run_with_depot(depot, lambda depot: lifecycle.fetch_inventory(depot, component))
    if not inventory.services:
        raise NotFoundError(
            depot.url,
            f"has no reports about your origins ({', '.join(inventory.origins) or 'none'})",
            next="run this on the hosts, with a member's token: stead sup run --report-releases",
        )
    return inventory


def find_impact(inventory: Inventory, packages: Collection[str]) -> Impact:
    """Return the services that run or depend on the affected packages."""
    causes = {
        release: [ident for ident in (*dependencies, release) if ident in packages]
        for release, dependencies in inventory.dependencies.items()
    }
    idents = {
        Ident.parse(ident)
        for release, found in causes.items()
        if found
        for ident in (*found, release)
    }
    return Impact(
        services=[service for service in inventory.services if causes[service.package]],
        # A conda-forge environment has no plan of its own.
        rebuild=sorted(
            {
                str(ident.family)
                for ident in idents
                if not ident.name.startswith("conda-") or str(ident) in causes
            }
        ),
        unreported_hosts=sorted({one.host for one in inventory.services if not one.reporting}),
        unchecked_hosts=inventory.unknown_hosts,
        unchecked_releases=inventory.unchecked,
    )


def show_impact(inventory: Inventory, impact: Impact, *, is_complete: bool = True) -> None:
    hosts: dict[tuple[str, str, str], list[str]] = {}
    for service in impact.services:
        hosts.setdefault((service.ring, service.group, service.package), []).append(service.host)
    columns = ("ring", "group", "package", "hosts")
    rows = [
        dict(zip(columns, (*key, summarize_names(names, limit=LISTED_NAMES_MAX)), strict=True))
        for key, names in hosts.items()
    ]
    result = "none left" if is_complete and not impact.has_gaps else "none in what was checked"
    empty = f"{result} (searched origins: {', '.join(inventory.origins)})"
    show_rows(rows, columns, as_json=False, empty_message=empty)
    if impact.rebuild:
        say(f"plans to rebuild: {', '.join(impact.rebuild)}")
    for names, text in (
        (impact.unreported_hosts, "these hosts have not reported, so their last releases count"),
        (impact.unchecked_hosts, "these hosts are unchecked, as they have never reported"),
        (impact.unchecked_releases, "these releases are unchecked, as the depot lacks their SBOMs"),
    ):
        if names:
            warn(f"{text}: {summarize_names(names, limit=LISTED_NAMES_MAX)}")


def search_component(depot: Depot, component: str, *, as_json: bool) -> int:
    """Show where a component runs, and return the exit code."""
    Selector.parse(component)  # Report a mistake without asking the depot.
    inventory = fetch_inventory(depot, component)
    matches = {ident: urls for ident, urls in inventory.components.items() if urls}
    impact = find_impact(inventory, matches)
    if as_json:
        show_json(to_builtins(impact) | {"components": matches, "origins": inventory.origins})
    else:
        if names := sorted({str(Purl.parse(url)) for urls in matches.values() for url in urls}):
            say(f"found {', '.join(names)}")
        show_impact(inventory, impact)
    return EXIT_DIFFERS if impact.services or impact.has_gaps else 0
