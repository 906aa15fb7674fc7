"""Load the initial keyring from disk and keep the key cache up to date.

A new ring key is cached under the same revision on every host, so that it is available after a
restart and to `stead ring key export`. A removed key is renamed to `….removed` rather than deleted,
so that a mistake can be undone.

A failure to write the cache is reported but has no immediate effect, because the ring documents on
disk contain the same keys.
"""

from __future__ import annotations

from functools import lru_cache

from hart.keys.cache import KeyCache, KeyKind, KeyName, RingKey
from steadlib.errors import InputError, NotFoundError, SteadError
from steadlib.files import translate_os_errors
from supervisor.gossip.keys.key_rotation import (
    DOCUMENT_KEY,
    IssuedKey,
    RingKeys,
    build_startup_keyring,
    is_manually_imported,
    parse_document,
)
from supervisor.gossip.keys.keyring import Keyring, key_id
from supervisor.gossip.messages import Record
from supervisor.gossip.records.records import Records


def load_cached_keys(cache: KeyCache, ring: str) -> list[IssuedKey]:
    """Return the ring's cached keys, newest first.

    Invalid key files are skipped. `stead ring key list` shows what is wrong with them.
    """
    keys = []
    for entry in cache.list():
        if entry.kind is KeyKind.RING and entry.key.name == ring:
            try:
                key = cache.load(entry.key, KeyKind.RING)
            except NotFoundError:
                continue  # `update_key_cache` has just removed it, in another thread.
            assert isinstance(key, RingKey)
            keys.append(IssuedKey(entry.key.revision, key.raw))
    return sorted(keys, reverse=True)


def get_key_document(records: Records) -> RingKeys | None:
    """Return the parsed key document, or None if the ring's keys have never changed.

    Raise FormatError or LimitError if the document is invalid.
    """
    record = records.get(DOCUMENT_KEY)
    return None if record is None or record.body is None else parse_document(record.body)


def read_key_document(records: Records) -> RingKeys | None:
    """Return the parsed key document, or None if there is no valid one."""
    try:
        return get_key_document(records)
    except InputError:  # The error was reported when the document arrived.
        return None


def get_access_epoch(records: Records) -> bytes:
    """Return the value that valid tokens and join rules contain, or b"" if all are valid."""
    return _read_access_epoch(records.get(DOCUMENT_KEY))


@lru_cache(maxsize=1)
def _read_access_epoch(document: Record | None) -> bytes:
    try:
        return parse_document(document.body).access_epoch if document and document.body else b""
    except InputError:
        return b""


def load_initial_keyring(cache: KeyCache, ring: str, records: Records) -> tuple[Keyring, str]:
    """Return the startup keyring, and an error message if the stored document is invalid."""
    document = None
    warning = ""
    try:
        document = get_key_document(records)
    except InputError as error:
        warning = f"ignoring the ring keys on disk: {error}"
    if not ring:
        return build_startup_keyring(ring, (), None), warning
    return build_startup_keyring(ring, load_cached_keys(cache, ring), document), warning


def get_primary_key(cache: KeyCache, keyring: Keyring, records: Records) -> RingKey:
    """Return the primary key in the form that the key cache uses.

    Raise SteadError if the cache cannot be read.
    """
    assert keyring.primary is not None
    document = read_key_document(records)
    keys = [
        *(document.keys if document is not None else ()),
        *load_cached_keys(cache, keyring.ring),
    ]
    unknown_revision = "0" * 14  # A revision is a timestamp of the form YYYYMMDDhhmmss.
    revision = next((key.revision for key in keys if key.raw == keyring.primary), unknown_revision)
    return RingKey(KeyName(keyring.ring, revision), keyring.primary)


def is_being_replaced_manually(keyring: Keyring, records: Records) -> bool:
    """Return whether the ring key is being replaced manually.

    Operators do this to lock out a host, so no new hosts are admitted in the meantime.
    """
    return is_manually_imported(keyring, read_key_document(records))


def update_key_cache(cache: KeyCache, ring: str, document: RingKeys) -> list[str]:
    """Update the key cache from the key document and return any error messages."""
    errors = []
    try:
        cached = {cached_key.raw: cached_key for cached_key in load_cached_keys(cache, ring)}
    except SteadError as error:
        return [f"cannot store keys in {cache.path}: {error}"]
    for key in document.keys:
        if key.raw not in cached:
            try:
                cache.store(RingKey(KeyName(ring, key.revision), key.raw))
            except SteadError as error:
                errors.append(f"cannot store key {key.id.hex()} in the key cache: {error}")
    for key in cached.values():
        if key_id(key.raw) in document.removed:
            path = cache.path / KeyName(ring, key.revision).file_name(KeyKind.RING)
            try:
                with translate_os_errors(path):
                    path.replace(path.with_name(f"{path.name}.removed"))
            except SteadError as error:
                errors.append(
                    f"key {key.id.hex()} was removed from the ring but is still in the key cache: "
                    f"{error}"
                )
    return errors
