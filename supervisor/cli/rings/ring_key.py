"""The `stead ring key` commands, which manage the keys that encrypt ring traffic.

`generate`, `export` and `list` operate on this host's key cache, which uses Habitat's format.
`add`, `use` and `remove` send a request to the running supervisor. Only `export` prints a secret
key. The `import` command handles all kinds of keys and is defined in `hart/cli/keys.py`.

A key has both a revision, which is the time at which it was generated, and an ID, which is derived
from the key itself.
"""

from __future__ import annotations

import time

import click
from msgspec import UNSET, Struct, UnsetType

from hart.cli.keys import key_cache
from hart.keys.cache import KeyCache, KeyKind, KeyName, RingKey, generate_ring_key
from steadlib.cli import declare
from steadlib.cli.console import show_fields, show_rows, standard_output, warn
from steadlib.cli.options import cache_options, json_option, root_option
from steadlib.cli.sections import seconds_option
from steadlib.errors import ErrorCode, FormatError, NotFoundError, UnavailableError
from steadlib.listing import summarize_names
from steadlib.messages import to_plain
from supervisor.client.sending import send
from supervisor.gossip.keys.keyring import key_id
from supervisor.model.messages.access import (
    AddRingKey,
    ListRingKeys,
    RemoveRingKey,
    RingKeyChange,
    RingKeyList,
    UseRingKey,
)

force_option = click.option(
    "--force", is_flag=True, help="Proceed even if members that lack the key would be disconnected."
)
wait_option = seconds_option(
    "--wait",
    "wait_s",
    "Wait up to SECONDS for all reachable members to apply the change [default: 15].",
)


class KeyRow(Struct, kw_only=True):
    """One row of `ring key list`. Only the keys of the running ring have the optional fields."""

    ring: str
    revision: str
    id: str | None
    fingerprint: str | None
    path: str | None = None
    problem: str | None
    in_use: bool | UnsetType = UNSET  # Whether this is the key with which members should encrypt.
    used_by: list[str] | UnsetType = UNSET  # The members that encrypt with the key.
    lacking: list[str] | UnsetType = UNSET  # The members not yet known to have the key.
    members: int | UnsetType = UNSET  # The number of live members.


@declare.command("ring key generate", "Generate a ring key", synonyms="create new make")
@click.argument("ring")
@cache_options
@json_option
def generate(ring: str, root: str | None, cache_key_path: str | None, *, as_json: bool) -> None:
    """Generate a key for RING and store it in the key cache.

    Hosts that share the key can form the ring.

    Example:  stead ring key generate prod; stead ring key export prod | ssh HOST stead ring key
    import
    """
    cache = key_cache(root, cache_key_path)
    # This raises FormatError if the ring name is invalid.
    KeyName(ring, "20260101000000").file_name(KeyKind.RING)
    if any(entry.kind is KeyKind.RING and entry.key.name == ring for entry in cache.list()):
        warn(
            f"{ring} already has a key; to rotate the key of a running ring, use stead ring key "
            "add, which distributes it to all members"
        )
    # A key's revision is a timestamp, so it comes from the real clock.
    key = generate_ring_key(ring, cache.free_revision(ring, time.time()))  # noqa: TID251
    path = cache.store(key)
    show_fields(
        {"key": str(key.key), "fingerprint": key.fingerprint, "secret": str(path)}, as_json=as_json
    )


@declare.command("ring key export", "Print a ring's key", synonyms="show print get")
@click.argument("ring")
@cache_options
def export(ring: str, root: str | None, cache_key_path: str | None) -> None:
    """Print the latest key of RING, or a specific key given as RING-REVISION.

    Keep the key secret, because any host that has it can join the ring.

    Example:  stead ring key export prod | ssh HOST stead ring key import
    """
    cache = key_cache(root, cache_key_path)
    try:
        key = cache.latest(ring, KeyKind.RING)
    except NotFoundError:
        try:
            key = cache.load(KeyName.parse(ring), KeyKind.RING)
        except FormatError, NotFoundError:
            raise NotFoundError(
                f"key of ring {ring}",
                f"is not in {cache.path}",
                next=f"stead ring key generate {ring}",
            ) from None
    with standard_output() as out:
        if out.isatty():
            warn("this key is secret and will remain in your terminal's scrollback")
        # Habitat's key files have no trailing newline.
        out.write(key.text() + ("\n" if out.isatty() else ""))


@declare.command(
    "ring key list", "List ring keys and the members that use them", synonyms="ls status"
)
@cache_options
@json_option
def list_keys(root: str | None, cache_key_path: str | None, *, as_json: bool) -> None:
    """List the ring keys in the key cache.

    If the supervisor is running, also show which members use each key.

    Example:  stead ring key list
    """
    cache = key_cache(root, cache_key_path)
    rows = list_cached_keys(cache)
    if ring_keys := fetch_running_keys(root):
        add_usage(rows, ring_keys)
    has_problems = any(row.problem for row in rows)
    columns = ["ring", "revision", "id"]
    if ring_keys:
        columns.append("use")
    columns.append("fingerprint")
    if has_problems:
        columns.append("problem")
    display_rows = (
        rows
        if as_json
        else [
            {**to_plain(row), "use": describe_usage(row, ring_keys)} if ring_keys else to_plain(row)
            for row in rows
        ]
    )
    show_rows(display_rows, columns, as_json=as_json, empty_message=f"no ring keys in {cache.path}")


def list_cached_keys(cache: KeyCache) -> list[KeyRow]:
    """Return a row for each ring key in the cache.

    The row of an unreadable file has `problem` set and no ID.
    """
    rows = []
    for entry in cache.list():
        has_ring_suffix = entry.path.name.endswith(f".{KeyKind.RING.suffix}")
        if entry.kind is not KeyKind.RING and not has_ring_suffix:
            continue
        key = cache.load(entry.key, KeyKind.RING) if entry.kind is KeyKind.RING else None
        rows.append(
            KeyRow(
                ring=entry.key.name,
                revision=entry.key.revision,
                id=key_id(key.raw).hex() if isinstance(key, RingKey) else None,
                fingerprint=entry.fingerprint,
                path=str(entry.path),
                problem=entry.problem or None,
            )
        )
    return rows


def fetch_running_keys(root: str | None) -> RingKeyList | None:
    """Return the running ring's keys, or None if there is no supervisor or no ring key."""
    try:
        reply = send(root, ListRingKeys())
    except UnavailableError:
        return None
    return reply if reply.ring else None


def add_usage(rows: list[KeyRow], ring_keys: RingKeyList) -> None:
    """Annotate the rows with the members that use each key of the running ring.

    Rows are appended for keys that are not in the cache.
    """
    for key in ring_keys.keys:
        matching_rows = (row for row in rows if row.id == key.id and row.ring == ring_keys.ring)
        row = next(matching_rows, None)
        if row is None:
            row = KeyRow(
                ring=ring_keys.ring or "",
                revision=key.revision,
                id=key.id,
                fingerprint=key.fingerprint,
                problem="is not in the key cache",
            )
            rows.append(row)
        row.in_use = key.is_primary
        row.used_by = key.used_by
        row.lacking = key.missing_on
        row.members = ring_keys.members


def describe_usage(row: KeyRow, ring_keys: RingKeyList) -> str:
    """Describe a key's usage, for example "in use by 3 of 5, missing on h4"."""
    if row.used_by is UNSET:
        if row.id in ring_keys.removed:
            return "removed"
        return "only on this host" if row.ring == ring_keys.ring else ""
    user_count = len(row.used_by)
    if user_count or row.in_use:
        text = f"in use by {user_count} of {row.members}"
    else:
        text = "decrypts only"
    if row.lacking:
        text += f", missing on {', '.join(row.lacking[:3])}"
        if len(row.lacking) > 3:
            text += " …"
    return text


@declare.command(
    "ring key add", "Distribute a new key to all members of the running ring", affects_others=True
)
@click.argument("key", required=False)
@root_option
@wait_option
@json_option
def add(key: str | None, root: str | None, wait_s: float | None, *, as_json: bool) -> None:
    """Distribute a key to all members of the running ring without activating it.

    By default, a new key is generated. To distribute a key from this host's cache, give KEY as
    RING-REVISION.

    To rotate a ring's key:  stead ring key add; stead ring key use NEW; stead ring key remove OLD
    """
    send_key_change(root, AddRingKey(key=key, wait_s=wait_s), as_json=as_json)


@declare.command(
    "ring key use",
    "Switch all members of the running ring to a key",
    affects_others=True,
    synonyms="activate switch",
)
@click.argument("key")
@root_option
@force_option
@wait_option
@json_option
def use(key: str, root: str | None, wait_s: float | None, *, force: bool, as_json: bool) -> None:
    """Make all members encrypt with KEY, given as a revision or a prefix of its ID.

    Earlier keys remain valid for decryption.

    Example:  stead ring key use 20260401120000
    """
    send_key_change(root, UseRingKey(key=key, force=force, wait_s=wait_s), as_json=as_json)


@declare.command(
    "ring key remove",
    "Remove a key from all members of the running ring",
    affects_others=True,
    synonyms="delete rm del revoke",
)
@click.argument("key")
@click.option(
    "--exclude",
    is_flag=True,
    help="Also revoke join tokens and join rules, so that hosts with this key cannot rejoin.",
)
@root_option
@force_option
@wait_option
@json_option
def remove(
    key: str, root: str | None, wait_s: float | None, *, exclude: bool, force: bool, as_json: bool
) -> None:
    """Remove KEY from all members.

    If a host was unreachable and did not receive a newer key, you must give it one with `stead ring
    key import`.

    Example:  stead ring key remove 20260101120000
    """
    send_key_change(
        root,
        RemoveRingKey(key=key, revoke_join_access=exclude, force=force, wait_s=wait_s),
        as_json=as_json,
    )


def send_key_change(root: str | None, request: RingKeyChange, *, as_json: bool) -> None:
    """Send the request, and show the members that have not applied it yet."""
    reply = send(root, request)
    fields = {"key": f"{reply.ring}-{reply.revision}", "id": reply.key, "members": reply.members}
    if reply.waiting_for:
        fields["waiting for"] = reply.waiting_for
    show_fields(reply if as_json else fields, as_json=as_json)
    if reply.waiting_for and request.wait_s != 0:
        raise UnavailableError(
            f"key {fields['key']}",
            f"the change has not been confirmed by {summarize_names(reply.waiting_for)}",
            next="stead ring key list",
            error_code=ErrorCode.CHANGE_UNCONFIRMED,
        )
