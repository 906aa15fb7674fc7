"""Commands that create and show origins and exchange public keys with a depot.

The names and arguments match Habitat's, except that there is no `--secret` option, because secret
keys never leave this host. The commands for local keys are in `hart/cli/keys.py`.

A command's extra keyword arguments are the options that select the depot, `--url` and `--auth`.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from depot.client.api import Depot
from depot.client.command_options import create_depot_client, depot_options, run_with_depot
from hart.cli.keys import choose_origin, key_cache
from hart.keys.cache import KeyCache, KeyName, PublicSigningKey, parse_key
from steadlib.cli import declare
from steadlib.cli.console import say, show_fields, show_outcome, show_rows
from steadlib.cli.options import cache_options, json_option
from steadlib.errors import ConflictError, NotFoundError, TrustError, UsageError
from steadlib.files import translate_os_errors
from steadlib.limits import DEPOT_KEY_MAX


@declare.command(
    "origin create", "Create an origin in a depot", affects_others=True, synonyms="new add register"
)
@click.argument("name", metavar="ORIGIN")
@depot_options
@json_option
def origin_create(name: str, url: str | None, auth: str | None, *, as_json: bool) -> None:
    """Create ORIGIN in a depot, owned by the account that the access token belongs to."""
    depot = create_depot_client(url, auth)
    run_with_depot(depot, lambda depot: depot.create_origin(name))
    show_outcome(
        {"name": name, "depot": depot.url}, f"created origin {name} at {depot.url}", as_json=as_json
    )


@declare.command(
    "origin info", "Show an origin's owner and public keys", synonyms="show status describe list ls"
)
@click.argument("name", required=False, metavar="[ORIGIN]")
@depot_options
@json_option
def origin_info(name: str | None, url: str | None, auth: str | None, *, as_json: bool) -> None:
    """Show the owner and the public keys of ORIGIN (default: STEAD_ORIGIN)."""
    origin_name = choose_origin(name, example_command="stead origin info ORIGIN")

    async def fetch_info(depot: Depot) -> dict[str, object]:
        record = await depot.origin(origin_name)
        keys = await depot.public_keys(origin_name)
        return {
            "name": record.name,
            "owner": record.owner,
            "default_package_visibility": record.default_visibility,
            "keys": [str(key) for key in keys],
            "depot": depot.url,
        }

    show_fields(run_with_depot(create_depot_client(url, auth), fetch_info), as_json=as_json)


@declare.command(
    "origin key upload",
    "Upload an origin's public key to a depot",
    affects_others=True,
    synonyms="push publish",
)
@click.argument("origin", required=False, metavar="[ORIGIN]")
@click.option(
    "--pubfile",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Upload this public key file.",
)
@depot_options
@cache_options
@json_option
def key_upload(
    origin: str | None,
    pubfile: Path | None,
    root: str | None,
    cache_key_path: str | None,
    *,
    as_json: bool,
    **at: Any,
) -> None:
    """Upload the latest public signing key of ORIGIN (default: STEAD_ORIGIN).

    Secret keys are never uploaded.
    """
    if pubfile is not None:
        key = _read_key_file(pubfile)
    else:
        key = key_cache(root, cache_key_path).latest_public(
            choose_origin(origin, example_command="stead origin key upload ORIGIN")
        )
    if not isinstance(key, PublicSigningKey):
        raise UsageError(
            str(pubfile),
            "is not a public signing key: its first line is not SIG-PUB-1",
            next="stead origin key export ORIGIN > FILE",
        )
    depot = create_depot_client(**at)
    is_new = run_with_depot(depot, lambda depot: depot.upload_public_key(key.text()))
    outcome = "uploaded to" if is_new else "is already at"
    show_outcome(
        {"key": str(key.key), "fingerprint": key.fingerprint, "new": is_new, "depot": depot.url},
        f"public key {key.key} ({key.fingerprint}) {outcome} {depot.url}",
        as_json=as_json,
    )


def _read_key_file(path: Path) -> Any:
    with translate_os_errors(path):
        try:
            with path.open("rb") as file:
                return parse_key(file.read(DEPOT_KEY_MAX), thing=str(path))
        except FileNotFoundError as error:
            raise NotFoundError(str(path), "no such file", next="stead origin key list") from error


@declare.command(
    "origin key download", "Download an origin's public keys from a depot", synonyms="fetch pull"
)
@click.argument("origin", required=False, metavar="[ORIGIN]")
@click.argument("revision", required=False)
@depot_options
@cache_options
@json_option
def key_download(
    origin: str | None,
    revision: str | None,
    root: str | None,
    cache_key_path: str | None,
    *,
    as_json: bool,
    **at: Any,
) -> None:
    """Download and trust the public keys of ORIGIN (default: STEAD_ORIGIN).

    Ask the origin's owner to confirm the fingerprints.
    """
    origin_name = choose_origin(origin, example_command="stead origin key download ORIGIN")
    cache = key_cache(root, cache_key_path)

    async def download_keys(depot: Depot) -> list[dict[str, object]]:
        key_names = (
            await depot.public_keys(origin_name)
            if revision is None
            else [KeyName(origin_name, revision)]
        )
        if not key_names:
            raise NotFoundError(
                f"keys of origin {origin_name}",
                f"not found at {depot.url}",
                next=f"stead origin info {origin_name}",
            )
        downloaded = [
            (key, parse_key(await depot.public_key(key), thing=f"public key {key}"))
            for key in key_names
        ]
        cached_names = {entry.key for entry in cache.list() if entry.path.suffix == ".pub"}
        rows = []
        for key, public_key in downloaded:
            if not isinstance(public_key, PublicSigningKey) or public_key.key != key:
                raise TrustError(
                    f"public key {key}",
                    f"the depot sent a different key: {public_key.key}",
                    next="contact the depot's operator",
                )
            path = _store_downloaded_key(cache, public_key)
            rows.append(
                {
                    "key": str(key),
                    "fingerprint": public_key.fingerprint,
                    "new": key not in cached_names,
                    "path": str(path),
                }
            )
        return rows

    rows = run_with_depot(create_depot_client(**at), download_keys)
    show_rows(rows, ("key", "fingerprint", "new", "path"), as_json=as_json, empty_message="")
    if any(row["new"] for row in rows):
        say(
            f"packages of {origin_name} signed with these keys are now trusted: "
            "verify the fingerprints with the origin's owner"
        )


def _store_downloaded_key(cache: KeyCache, public_key: PublicSigningKey) -> Path:
    """Store a key, or raise TrustError if the cache has a different key with the same name."""
    try:
        return cache.store(public_key)
    except ConflictError as error:
        raise TrustError(
            f"public key {public_key.key}",
            f"the depot's key ({public_key.fingerprint}) differs from the one in {cache.path}",
            next="ask the origin's owner which key is correct; nothing was changed",
        ) from error
