"""Find the third-party components of the releases that hosts run."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from aiohttp import web

from depot import routes
from depot.messages import Inventory
from depot.server.access import Scope, Verb
from depot.server.database.catalog import Package
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.trust_records import load_origin_keys
from depot.server.evidence import ATTESTATION_FILES, get_checksums
from depot.server.lifecycle.reported_hosts import (
    list_expired_hosts,
    list_services,
    list_unknown_hosts,
)
from depot.server.lifecycle.running import get_account_origins
from depot.server.request import RequestContext
from depot.server.responses import json_response
from depot.server.store import now_us
from hart.evidence import bundle
from hart.evidence.components import UNLISTED, Purl, Selector, read_sbom_purls
from hart.ident import Ident
from steadlib.errors import FormatError, NotFoundError, TrustError

READERS: Final = 4  # An object store has a long delay for each file.


async def read_components(context: RequestContext, packages: Sequence[Package]) -> list[set[str]]:
    """Return the package URLs in each package's SBOM, or an empty set if it has no valid one."""
    files, readers = context.request.app[ATTESTATION_FILES], asyncio.Semaphore(READERS)
    keys = {
        origin: await context.read(partial(load_origin_keys, origin=origin))
        for origin in {package.ident.origin for package in packages}
    }

    def read_file(package: Package) -> set[str]:
        ident, checksums = package.ident, get_checksums(package)
        data, digests = files.read(checksums), [(bundle.BLAKE2B, value) for value in checksums]
        with suppress(FormatError, NotFoundError, TrustError):
            return read_sbom_purls(
                bundle.verify(data or b"", ident, digests, keys[ident.origin], thing=str(ident))
            )
        return set()

    async def read(package: Package) -> set[str]:
        async with readers:
            return await asyncio.to_thread(read_file, package)

    return await asyncio.gather(*map(read, packages))


def _find_packages(reader: SqliteReader, ident: str, origins: Collection[str]) -> list[Package]:
    """Return a release for all targets, because reports do not name the target."""
    rows = reader.fetch_all(
        "SELECT origin, target, visibility FROM packages WHERE ident = ?", ident
    )
    targets = (
        row["target"] for row in rows if row["origin"] in origins or row["visibility"] == "public"
    )
    return [*filter(None, (reader.get_package(Ident.parse(ident), target) for target in targets))]


def _read_catalog(reader: SqliteReader, account_id: int) -> tuple[Inventory, list[Package]]:
    origins = sorted(get_account_origins(reader, account_id))
    inventory = Inventory(origins=origins, services=list_services(reader, origins, now_us()))
    inventory.unknown_hosts = list_unknown_hosts(reader, origins, now_us())
    inventory.expired_hosts = list_expired_hosts(reader, origins, now_us())
    packages = []
    pending = {service.package for service in inventory.services}
    while pending:
        packages += (found := _find_packages(reader, ident := pending.pop(), origins))
        idents = {str(dependency) for package in found for dependency in package.artifact.tdeps}
        inventory.dependencies[ident] = sorted(idents)
        pending |= idents.difference(inventory.dependencies)
    return inventory, packages


async def show_inventory(context: RequestContext) -> web.Response:
    """List the services of the account's origins on all hosts, and their releases' components."""
    token = await context.authorize(Scope(Verb.READ))
    text = context.request.query.get("component")
    selector = Selector.parse(text) if text else None
    inventory, packages = await context.depot.store.read(
        partial(_read_catalog, account_id=token.account_id)
    )
    contents = await read_components(context, packages)

    def add_components() -> None:
        selected = set().union(*contents)
        if selector is not None:
            named = [url for url in selected if selector.has_name_of(Purl.parse(url))]
            inventory.knows_name = bool(named)
            selected = {url for url in named if selector.matches(Purl.parse(url))}
        unchecked = inventory.dependencies.keys() - {str(package.ident) for package in packages}
        for package, urls in zip(packages, contents, strict=True):
            inventory.components.setdefault(str(package.ident), []).extend(sorted(urls & selected))
            if not urls or UNLISTED in urls:
                unchecked.add(str(package.ident))
        inventory.unchecked = sorted(unchecked)

    await asyncio.to_thread(add_components)
    return json_response(inventory, headers={"Cache-Control": routes.NO_CACHE})
