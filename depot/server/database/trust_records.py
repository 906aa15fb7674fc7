"""Database access for origins' public keys and signed channel states.

A channel state is a signed document that lists a channel's releases and the origin's revoked keys.
The `revoked_keys` table is an index of the keys that the stored states revoke. Each state also has
a row with an empty key name, which marks the state as indexed.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from depot import channel_state
from depot.channel_state import ChannelState
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from hart.evidence.envelope import Trust
from hart.keys.cache import KeyName, PublicSigningKey, parse_key
from steadlib.errors import SteadError, TrustError


def load_origin_keys(reader: SqliteReader, origin: str) -> Trust:
    """Return a function that looks up the origin's public signing keys by name."""
    texts = {
        revision: reader.get_public_key(origin, revision)
        for revision in reader.list_key_revisions(origin)
    }

    def find(name: KeyName) -> PublicSigningKey:
        text = texts.get(name.revision) if name.name == origin else None
        key = None if text is None else parse_key(text)
        if not isinstance(key, PublicSigningKey):
            raise TrustError(
                f"key {name}",
                "is not published in this depot",
                next=f"stead origin key upload {origin}",
            )
        return key

    return find


def get_stored_state(reader: SqliteReader, origin: str, channel: str) -> tuple[int, str] | None:
    """Return the version and text of a channel's signed state, or None."""
    row = reader.fetch_one(
        "SELECT version, body FROM channel_states WHERE origin = ? AND channel = ?", origin, channel
    )
    return None if row is None else (row["version"], row["body"])


def get_revoked_keys(
    reader: SqliteReader, origin: str, channel: str | None = None
) -> frozenset[KeyName]:
    """Return the keys revoked in one channel, or by default in any of the origin's."""
    query = "SELECT DISTINCT key_name FROM revoked_keys WHERE origin = ? AND key_name <> ''"
    rows = (
        reader.fetch_all(query, origin)
        if channel is None
        else reader.fetch_all(f"{query} AND channel = ?", origin, channel)
    )
    keys = (KeyName.parse(row["key_name"]) for row in rows)
    # Earlier releases also indexed the keys of other origins.
    return frozenset(key for key in keys if key.name == origin)


def list_revoking_channels(reader: SqliteReader, origin: str) -> list[str]:
    """Return the channels whose signed states revoke at least one key."""
    rows = reader.fetch_all(
        "SELECT DISTINCT channel FROM revoked_keys "
        "WHERE origin = ? AND key_name <> '' ORDER BY channel",
        origin,
    )
    return [row["channel"] for row in rows]


def store_state(writer: SqliteWriter, state: ChannelState, data: bytes) -> None:
    writer.execute(
        "DELETE FROM channel_states WHERE origin = ? AND channel = ?", state.origin, state.channel
    )
    writer.execute(
        "INSERT INTO channel_states VALUES (?, ?, ?, ?)",
        state.origin,
        state.channel,
        state.version,
        data.decode(),
    )
    _index_revoked_keys(writer, state)


def _index_revoked_keys(writer: SqliteWriter, state: ChannelState) -> None:
    writer.execute(
        "DELETE FROM revoked_keys WHERE origin = ? AND channel = ?", state.origin, state.channel
    )
    # The row with an empty key name records which version of the state was indexed.
    for key in ("", *map(str, state.revoked)):
        writer.execute(
            "INSERT INTO revoked_keys VALUES (?, ?, ?, ?)",
            state.origin,
            key,
            state.channel,
            state.version,
        )


_UNINDEXED_STATES_QUERY: Final = """
SELECT s.origin, s.channel, s.body FROM channel_states s
WHERE NOT EXISTS (
    SELECT 1 FROM revoked_keys r
    WHERE r.origin = s.origin AND r.channel = s.channel AND r.version = s.version
)
"""


def has_unindexed_states(reader: SqliteReader) -> bool:
    """Return whether any signed state is missing from the `revoked_keys` table.

    Older versions of Stead store states without updating that table.
    """
    return reader.fetch_one(f"{_UNINDEXED_STATES_QUERY} LIMIT 1") is not None


def index_states(writer: SqliteWriter) -> None:
    """Add all signed states that are missing from the `revoked_keys` table."""
    for row in writer.reader.fetch_all(_UNINDEXED_STATES_QUERY):
        with suppress(SteadError):  # An invalid state can be skipped, because hosts reject it too.
            keys = load_origin_keys(writer.reader, row["origin"])
            state = channel_state.read(row["body"].encode(), row["origin"], row["channel"], keys)
            _index_revoked_keys(writer, state)
