"""Locate the depot on this host and run admin requests, whether or not its server is up.

The catalog is the depot's database, and the blobs are its stored package files.
"""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path
from typing import Final

import click

from depot.server.accounts_and_login import admin
from depot.server.admin_messages import AdminRequest
from depot.server.admin_socket import send_request
from depot.server.storage import locations
from depot.server.storage.locations import StorageLocations
from depot.server.store import open_store
from hart.root import Root
from steadlib import limits
from steadlib.errors import ConflictError, NotFoundError, UnavailableError
from steadlib.files import translate_os_errors

ADMIN_RETRY_S: Final = 0.1  # The delay between attempts.
data_option = click.option(
    "--data", metavar="DIR", help="Data directory of the depot [default: ROOT/depot]."
)


def resolve_data_directory(root: str | None, data: str | None) -> Path:
    return Path(data).absolute() if data else Root.choose(root, os.environ).path / "depot"


def depot_exists_in(directory: Path) -> bool:
    """Return whether the directory holds a depot's data or refers to its database."""
    marker_files = (locations.CATALOG_FILE, locations.LOCATIONS_FILE)
    with translate_os_errors(directory):
        has_data = any((directory / name).exists() for name in marker_files)
    return has_data or locations.CATALOG_VARIABLE in os.environ


def require_depot(directory: Path) -> Path:
    """Return `directory`, or raise NotFoundError if it does not contain a depot."""
    if depot_exists_in(directory):
        return directory
    raise NotFoundError(
        f"depot in {directory}", "does not exist", next="set STEAD_ROOT, --root DIR or --data DIR"
    )


def locate_storage(
    directory: Path, catalog: str | None = None, blobs: str | None = None
) -> StorageLocations:
    """Return the locations of the catalog and the package storage for a data directory."""
    return locations.choose_locations(directory, os.environ, catalog, blobs)


def run_admin_request[Reply](directory: Path, request: AdminRequest[Reply]) -> Reply:
    """Run an admin request in this process, or send it to the server if one is running.

    Raise UnavailableError if neither succeeds before the timeout.
    """
    deadline = time.monotonic() + limits.ADMIN_SOCKET_TIMEOUT_S
    while True:
        try:
            return asyncio.run(_run_without_server(directory, request))
        except ConflictError as error:
            # If the data directory is locked, a running server has to perform the request.
            if "lock" not in error.data:
                raise
        try:
            return send_request(directory, request)
        except UnavailableError:  # The server is starting or stopping.
            if time.monotonic() > deadline:
                raise
            time.sleep(ADMIN_RETRY_S)


async def _run_without_server[Reply](directory: Path, request: AdminRequest[Reply]) -> Reply:
    store = open_store(directory, locate_storage(directory))
    try:
        return await admin.execute_request(store, request)
    finally:
        await store.close()
