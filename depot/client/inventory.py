"""Show the services that contain certain components, for `pkg where` and `pkg audit`."""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct, to_builtins

from depot.client import lifecycle
from depot.client.api import Depot
from depot.client.command_options import run_with_depot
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
    expired_hosts: list[str]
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
            next="for a fleet's own depot, run stead apply and wait a minute; otherwise, run "
            "this on the hosts, with a member's token: stead sup run --report-releases",
        )
    return inventory


def find_impact(inventory: Inventory, packages: Collection[str]) -> Impact:
    """Return the services that run or depend on the affected packages."""
    affected = {
        release
        for release, dependencies in inventory.dependencies.items()
        if any(ident in packages for ident in (release, *dependencies))
    }
    services = [service for service in inventory.services if service.package in affected]
    # A conda-forge environment has no plan of its own.
    built = {ident for ident in affected if "/conda-" not in ident}
    built.update(service.package for service in services)
    return Impact(
        services=services,
        rebuild=sorted({str(Ident.parse(ident).family) for ident in built}),
        unreported_hosts=sorted({one.host for one in inventory.services if not one.reporting}),
        expired_hosts=inventory.expired_hosts,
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
    is_certain = is_complete and not (impact.has_gaps or impact.expired_hosts)
    result = "none left" if is_certain else "none in what was checked"
    empty = f"{result} (searched origins: {', '.join(inventory.origins)})"
    show_rows(rows, columns, as_json=False, empty_message=empty)
    if impact.rebuild:
        say(f"plans to rebuild: {', '.join(impact.rebuild)}")
    for names, text in (
        (impact.unreported_hosts, "these hosts have not reported, so their last releases count"),
        (impact.expired_hosts, "these hosts are assumed to be gone, as their reports expired"),
        (impact.unchecked_hosts, "these hosts are unchecked, as their services are unknown"),
        (impact.unchecked_releases, "these releases are unchecked, as they lack complete SBOMs"),
    ):
        if names:
            warn(f"{text}: {summarize_names(names, limit=LISTED_NAMES_MAX)}")


def search_component(depot: Depot, component: str, *, as_json: bool) -> int:
    """Show where a component runs, and return the exit code."""
    Selector.parse(component)  # Report a mistake without asking the depot.
    inventory = fetch_inventory(depot, component)
    matches = {ident: urls for ident, urls in inventory.components.items() if urls}
    impact = find_impact(inventory, matches)
    if not (inventory.knows_name or impact.has_gaps):
        raise NotFoundError(
            component,
            "is in no reported release, in any version",
            next="compare the name with: stead pkg attestations show IDENT --components",
        )
    if as_json:
        show_json(to_builtins(impact) | {"components": matches, "origins": inventory.origins})
    else:
        if names := sorted({str(Purl.parse(url)) for urls in matches.values() for url in urls}):
            say(f"found {', '.join(names)}")
        show_impact(inventory, impact)
    return EXIT_DIFFERS if impact.services or impact.has_gaps else 0
