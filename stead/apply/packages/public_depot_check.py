"""Keep a fleet's builds out of an outside depot from which anyone could download them."""

from __future__ import annotations

import asyncio
import os
from urllib.parse import urlsplit

from depot.client.api import Depot
from hart.ident import Ident
from stead.files.fleet_file import FleetFile
from stead.missing_lines import MissingLine, refuse_missing_lines
from steadlib.errors import DeniedError
from steadlib.http.loopback import is_loopback


def refuse_public_upload(fleet: FleetFile, previous_release: str | None, target: str) -> None:
    """Raise ConflictError if a service's next build would be public, unless the file allows that.

    A package keeps its visibility when its origin's default changes, so the service's
    `previous_release` is checked too.
    """
    if fleet.has_public_packages or is_loopback(urlsplit(fleet.depot_url).hostname or ""):
        return
    previous = Ident.parse_full(previous_release) if previous_release else None
    if names := asyncio.run(_list_public_names(fleet, previous, target)):
        commands = " and ".join(f"stead pkg visibility {name} private" for name in names)
        line = MissingLine(
            table=fleet.name_table("fleet"),
            line="public-packages = true",
            reason=f"anyone who reaches {fleet.depot_url} could download the application",
            alternative=f"give the hosts a token, and run {commands}",
        )
        refuse_missing_lines(fleet.source, [line])


async def _list_public_names(fleet: FleetFile, previous: Ident | None, target: str) -> list[str]:
    """Ask the depot without a token, and return the origin and the package if they are public."""
    names = []
    async with Depot(fleet.depot_url, proxy=os.environ.get("STEAD_PROXY")) as depot:
        try:
            origin = await depot.origin(fleet.origin)
        except DeniedError:
            return []  # The whole depot is private.
        if origin.default_visibility != "private":
            names.append(fleet.origin)
        if previous is not None and await depot.package(previous, target=target):
            names.append(str(previous.family))
    return names
