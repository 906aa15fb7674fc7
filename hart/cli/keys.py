"""The `stead origin key` commands for local keys: generate, import, export and list.

Their names and arguments are compatible with Habitat. The commands that download and upload keys
are in `depot/cli/origin.py`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import click

from hart.ident import ORIGIN
from hart.keys.cache import (
    KeyCache,
    KeyKind,
    KeyName,
    SecretBoxKey,
    SecretSigningKey,
    generate_signing_pair,
    parse_key,
)
from hart.root import Root
from steadlib.cli import declare
from steadlib.cli.console import say, show_fields, show_rows, standard_input, standard_output
from steadlib.cli.options import cache_options, json_option
from steadlib.errors import FormatError, NotFoundError, UsageError
from steadlib.limits import KEY_TEXT_MAX
from steadlib.text import decode_text, normalize_newlines


def key_cache(root: str | None, cache_key_path: str | None) -> KeyCache:
    """Return the key cache selected by the options and the environment."""
    return KeyCache.choose(Root.choose(root, os.environ), os.environ, cache_key_path)


def choose_origin(argument: str | None, *, example_command: str) -> str:
    """Return the given origin, falling back to STEAD_ORIGIN and then HAB_ORIGIN.

    If none is set, raise a UsageError that suggests the command `example_command`. Raise
    FormatError if the name is invalid.
    """
    origin = argument or os.environ.get("STEAD_ORIGIN") or os.environ.get("HAB_ORIGIN")
    if not origin:
        raise UsageError(
            "origin", "was not specified", next=f"{example_command}, or set STEAD_ORIGIN"
        )
    if not ORIGIN.fullmatch(origin):
        raise FormatError(
            f"origin {origin!r}",
            "is not a valid name: use lowercase letters, digits, - and _, starting with a letter "
            "or digit",
        )
    return origin


def format_key_kind(kind: KeyKind) -> str:
    """Format a key kind for display, for example `signing public`."""
    return kind.name.lower().replace("_", " ")


@declare.command(
    "origin key generate", "Create a signing key pair for an origin", synonyms="create new make"
)
@click.argument("origin", required=False)
@cache_options
@json_option
def generate(
    origin: str | None, root: str | None, cache_key_path: str | None, *, as_json: bool
) -> None:
    """Create a signing key pair for ORIGIN (default: STEAD_ORIGIN) in the key cache."""
    name = choose_origin(origin, example_command="stead origin key generate ORIGIN")
    cache = key_cache(root, cache_key_path)
    # A key's revision is its creation time, so this needs the wall clock.
    unused_revision = cache.free_revision(name, time.time())  # noqa: TID251
    secret = generate_signing_pair(name, unused_revision)
    public_path, secret_path = cache.store_pair(secret)
    fields = {
        "key": str(secret.key),
        "fingerprint": secret.fingerprint,
        "public": str(public_path),
        "secret": str(secret_path),
    }
    show_fields(fields, as_json=as_json)


@declare.command(
    "origin key import",
    "Import a key from standard input",
    aliases=["ring key import"],
    synonyms="add load",
)
@cache_options
@json_option
def import_key(root: str | None, cache_key_path: str | None, *, as_json: bool) -> None:
    """Import a public or secret key from standard input into the key cache.

    Importing a secret key also stores its public key.
    """
    stream = standard_input()
    if stream.isatty():
        say("paste the key, then press Enter and Ctrl-D")
    data = stream.read(KEY_TEXT_MAX + 1)
    if not data.strip():
        raise UsageError(
            "standard input", "is empty", next=f"{click.get_current_context().command_path} < FILE"
        )
    key = parse_key(data, thing="the key on standard input")
    # The first line of every key names its kind.
    lines = normalize_newlines(decode_text(data, subject="standard input")).split("\n")
    key_kinds = frozenset(KeyKind)
    if sum(line.strip() in key_kinds for line in lines) > 1:
        raise UsageError(
            "standard input", "contains more than one key", next="import one key at a time"
        )
    cache = key_cache(root, cache_key_path)
    for revocation_source in (cache, *_find_stdin_cache()):
        revocation_source.demand_valid(key.key)  # This raises an error if the key was revoked.
    paths = (
        list(cache.store_pair(key))
        if isinstance(key, SecretSigningKey | SecretBoxKey)
        else [cache.store(key)]
    )
    fields = {
        "key": str(key.key),
        "kind": format_key_kind(key.kind),
        "fingerprint": key.fingerprint,
        "files": [str(path) for path in paths],
    }
    show_fields(fields, as_json=as_json)


def _find_stdin_cache() -> Iterator[KeyCache]:
    """Yield a key cache for the directory of the file redirected to standard input.

    `stead pkg download` records revoked keys in that directory.
    """
    with suppress(OSError):
        yield KeyCache(Path("/proc/self/fd/0").readlink().parent)


@declare.command("origin key export", "Print a key", synonyms="show print get")
@click.argument("origin", required=False)
@click.option(
    "-t",
    "--type",
    "which",
    type=click.Choice(["public", "secret"]),
    default="public",
    show_default=True,
    help="Type of key to print.",
)
@cache_options
def export(origin: str | None, which: str, root: str | None, cache_key_path: str | None) -> None:
    """Print the latest key of ORIGIN (default: STEAD_ORIGIN), or the key ORIGIN-REVISION."""
    cache = key_cache(root, cache_key_path)
    kind = KeyKind.SIGNING_PUBLIC if which == "public" else KeyKind.SIGNING_SECRET
    name = choose_origin(origin, example_command="stead origin key export ORIGIN")
    try:
        key = cache.latest(name, kind)
    except NotFoundError:
        # The argument may be the full name of a key, ORIGIN-REVISION.
        try:
            key_name = KeyName.parse(name)
        except FormatError:
            key_name = None
        if key_name is None:
            raise
        key = cache.load(key_name, kind)
    with standard_output() as out:
        # Habitat's key files have no trailing newline.
        out.write(key.text() + ("\n" if out.isatty() else ""))


@declare.command("origin key list", "List the keys in the key cache", synonyms="ls status")
@click.argument("origin", required=False)
@cache_options
@json_option
def list_keys(
    origin: str | None, root: str | None, cache_key_path: str | None, *, as_json: bool
) -> None:
    """List the keys in the key cache with their fingerprints."""
    cache = key_cache(root, cache_key_path)
    rows = [
        {
            "name": entry.key.name,
            "revision": entry.key.revision,
            "kind": format_key_kind(entry.kind) if entry.kind else None,
            "fingerprint": entry.fingerprint,
            "problem": entry.problem or None,
            "path": str(entry.path),
        }
        for entry in cache.list()
        if origin in (None, entry.key.name)
    ]
    columns = ["name", "revision", "kind", "fingerprint"]
    if any(row["problem"] for row in rows):
        columns.append("problem")
    empty_message = f"no keys in {cache.path}"
    if origin:
        empty_message += f" for {origin}"
    show_rows(rows, columns, as_json=as_json, empty_message=empty_message)
