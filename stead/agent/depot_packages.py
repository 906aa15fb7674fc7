"""Fill the depot that Stead runs for a fleet. This code runs on the depot's own machine.

Stead runs a depot unless the fleet file names an external one. Its tokens are created from the
depot's data directory, so the user needs no account.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from depot.client import lifecycle
from depot.client.api import Depot
from depot.client.upload import Publisher
from hart.ident import Ident
from hart.keys.cache import KeyCache
from hart.keys.format import parse_key
from hart.target import host_target
from steadlib.errors import ConflictError, InputError, NotFoundError, ServiceError
from steadlib.linux.program import run_program

ACCOUNT: Final = "fleet"  # This account owns the origins.
TOKEN_LIFETIME: Final = "2h"  # noqa: S105  A token serves one command, such as a slow upload.


def create_token(program: Sequence[str], data_option: str, scope: str, lifetime: str) -> str:
    options = [data_option, f"--account={ACCOUNT}", f"--expires={lifetime}", f"--scope={scope}"]
    result = run_program([*program, "depot", "token", "create", *options, "--json"])
    if not result.ok:
        raise ServiceError("the depot", result.reason)
    return str(json.loads(result.text)["token"])


def revoke_token(program: Sequence[str], data_option: str, token: str) -> None:
    result = run_program([*program, "depot", "token", "revoke", data_option, token])
    if not result.ok:
        raise ServiceError("the depot", result.reason)


async def add_keys(depot: Depot, keys: Sequence[str]) -> None:
    async with depot:
        for text in keys:
            await _create_origin(depot, parse_key(text, thing="origin key").key.name)
            await depot.upload_public_key(text)


async def _create_origin(depot: Depot, origin: str) -> None:
    with suppress(ConflictError):  # It exists.
        await depot.create_origin(origin)


async def publish(depot: Depot, paths: Sequence[Path], keys: Sequence[str], channel: str) -> None:
    """Verify archives with `keys`, and upload them in order.

    The last one joins `channel`, unless that already has a release of its package.
    """
    with TemporaryDirectory(prefix="stead-keys-") as directory:
        cache = KeyCache(Path(directory))
        for text in keys:
            cache.store(parse_key(text, thing="origin key"))
        publisher = Publisher(depot, cache, [], channel=None, force=False, watch=lambda _: None)
        async with depot:
            for origin in sorted({entry.key.name for entry in cache.list()}):
                await _create_origin(depot, origin)
            for path in paths:
                uploaded = (await publisher.publish(path))[-1].uploaded
            ident, target = uploaded.ident, uploaded.target
            if channel and not await depot.latest(ident.family, channel=channel, target=target):
                await depot.publish_in(ident, channel, target)


async def delete(depot: Depot, releases: Sequence[str]) -> None:
    async with depot:
        for release in releases:
            with suppress(InputError, NotFoundError):  # The depot keeps a release that is in use.
                await lifecycle.delete(depot, Ident.parse_full(release), str(host_target()))
