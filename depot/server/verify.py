"""Integrity checks for a depot's data.

The checks cover every package's blob, signature and attestations, the encryption keys for stored
secrets, and the audit trail. They modify no data and report every problem found. Memory use is
independent of the number of packages.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from typing import BinaryIO, Final

from msgspec import Struct

from depot.server import evidence
from depot.server.database import audit
from depot.server.database.catalog import StoredFile
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.trust_records import load_origin_keys
from depot.server.secrets.records import list_encrypted_values
from depot.server.secrets.vault import Vault
from depot.server.store import Store
from hart.artifact import authorise_key, verify
from hart.ident import Ident
from hart.keys.cache import KeyName, PublicSigningKey, parse_key
from hart.package import read_metadata
from steadlib import limits
from steadlib.errors import LimitError, NotFoundError, SteadError, StorageError, TrustError
from steadlib.limits import COPY_CHUNK_SIZE

ROWS_PER_QUERY: Final = 500  # The number of rows fetched per query.
OMITTED_KEY_ADVICE: Final = (
    "backups made by older versions of Stead omit this key: copy it from the previous server"
)


class DepotFinding(Struct, frozen=True):
    """A problem found during verification.

    `left_out` is true if the item is missing because an older Stead release did not back it up.
    """

    thing: str  # The package, key file or other item that has the problem.
    problem: str
    left_out: bool = False


class VerifyReport(Struct, frozen=True):
    """The result of verifying a depot.

    `head` is the hash of the newest audit entry. A copy of it kept outside the depot can later
    prove that no earlier entry was altered.
    """

    packages: int
    audit_entries: int
    head: str
    findings: list[DepotFinding]
    evidence: int = 0  # The number of attestation files.
    secrets: int = 0  # The number of stored secret keys and integration credentials.


async def check_store(store: Store) -> VerifyReport:
    """Check all packages, the stored secrets and the audit trail."""
    findings: list[DepotFinding] = []
    package_count = attested_count = 0
    attestation_files = evidence.AttestationFiles(store.blobs)
    # A package can have a second file, in Stead's format. Check both, but count the package once.
    for list_files, is_second_format in (
        (SqliteReader.list_stored_files, False),
        (SqliteReader.list_second_format_files, True),
    ):
        format_suffix = " in Stead's format" if is_second_format else ""
        async for stored_file in _iter_rows(store, list_files):
            try:
                await _check_package(store, stored_file)
            except SteadError as error:
                findings.append(
                    DepotFinding(
                        f"{stored_file.ident} for {stored_file.target}{format_suffix}", error.cause
                    )
                )
            try:
                if await _check_attestations(store, attestation_files, stored_file):
                    attested_count += 1
            except SteadError as error:
                findings.append(
                    DepotFinding(
                        f"attestations of {stored_file.ident} for {stored_file.target}", error.cause
                    )
                )
            if not is_second_format:
                package_count += 1
    secrets, key_findings = await check_secrets(store)
    findings += key_findings
    audit_problem, (head_seq, head_hash) = await store.read(_check_audit)
    if audit_problem is not None:
        findings.append(DepotFinding("audit trail", audit_problem))
    return VerifyReport(
        packages=package_count,
        audit_entries=head_seq,
        head=head_hash.hex(),
        findings=findings,
        evidence=attested_count,
        secrets=secrets,
    )


async def check_secrets(
    store: Store, *, is_legacy_backup: bool = False
) -> tuple[int, list[DepotFinding]]:
    """Check that the keys in the data directory can decrypt the stored secrets.

    Return the number of secrets and a finding for each missing or incorrect key. With
    `is_legacy_backup`, also mark missing keys as omitted from an older release's backup.
    """
    total = 0
    findings: list[DepotFinding] = []
    vault = Vault(store.directory)
    for key, encrypted_values in (await store.read(list_encrypted_values)).items():
        total += len(encrypted_values)
        try:
            # A key that decrypts one of its values decrypts all of them.
            await asyncio.to_thread(vault.open, encrypted_values[0])
        except SteadError as error:
            is_key_missing = isinstance(error, StorageError)
            cause = "is missing" if is_key_missing else error.cause
            if is_legacy_backup and is_key_missing:
                vault.mark_absent_from_backup(key)
            findings.append(
                DepotFinding(
                    thing=str(vault.key_path(key)),
                    problem=f"{cause}: {len(encrypted_values)} stored secrets cannot be read",
                    left_out=vault.was_absent_from_backup(key),
                )
            )
    return total, findings


async def _iter_rows(
    store: Store, list_files: Callable[..., list[StoredFile]]
) -> AsyncIterator[StoredFile]:
    """Yield all rows of a paginated SqliteReader method, fetching them in batches."""
    after = 0
    while rows := await store.read(partial(list_files, after=after, count=ROWS_PER_QUERY)):
        for stored_file in rows:
            yield stored_file
        after = rows[-1].id


async def _check_package(store: Store, stored_file: StoredFile) -> None:
    ident, key_name = Ident.parse(stored_file.ident), KeyName.parse(stored_file.key_name)
    authorise_key(key_name, ident)
    text = await store.read(lambda reader: reader.get_public_key(key_name.name, key_name.revision))
    if text is None:
        raise NotFoundError(f"key {key_name}", f"its key {key_name} is missing")
    key = parse_key(text)
    assert isinstance(key, PublicSigningKey), key_name
    await asyncio.to_thread(_check_blob, store, stored_file, key)


async def _check_attestations(
    store: Store, files: evidence.AttestationFiles, stored_file: StoredFile
) -> bool:
    """Verify a package's attestations, and return whether it has any."""
    keys = await store.read(
        lambda reader: load_origin_keys(reader, Ident.parse(stored_file.ident).origin)
    )
    return await asyncio.to_thread(
        evidence.verify_attestations, files, keys, stored_file.ident, stored_file.checksum
    )


def _check_blob(store: Store, stored_file: StoredFile, key: PublicSigningKey) -> None:
    with store.blobs.open(stored_file.checksum) as blob:
        digests = copy_hashing(blob, sink=None, limit=limits.PAYLOAD_MAX, thing=stored_file.ident)
        if (digests.blake2b, digests.size) != (stored_file.checksum, stored_file.size):
            raise TrustError(
                stored_file.ident,
                f"the blob has checksum {digests.blake2b} instead of {stored_file.checksum}",
            )
        verify(blob, lambda _name: key, thing=stored_file.ident)
        metadata = read_metadata(blob, thing=stored_file.ident)
    if (str(metadata.ident), str(metadata.target)) != (stored_file.ident, stored_file.target):
        raise TrustError(
            stored_file.ident, f"the blob contains {metadata.ident} for {metadata.target}"
        )


def _check_audit(reader: SqliteReader) -> tuple[str | None, tuple[int, bytes]]:
    """Return the audit trail's first inconsistency, if any, and its last number and hash."""
    head = reader.get_audit_head()

    def iter_entries() -> Iterator[tuple[audit.AuditEntry, bytes]]:
        after = 0
        while batch := reader.list_audit_entries(after=after, count=ROWS_PER_QUERY):
            yield from batch
            last_entry, _hash = batch[-1]
            after = last_entry.seq

    return audit.find_first_break(iter_entries(), head), head


class Digests(Struct, frozen=True):
    """The size of copied data, and its checksums as lowercase hex."""

    size: int
    blake2b: str
    sha256: str


def copy_hashing(source: BinaryIO, sink: BinaryIO | None, *, limit: int, thing: str) -> Digests:
    """Hash all of `source`, and copy it to `sink` unless that is None.

    Raise LimitError if the data exceeds `limit` bytes.
    """
    blake = hashlib.blake2b(digest_size=32)
    sha = hashlib.sha256()
    size = 0
    while block := source.read(COPY_CHUNK_SIZE):
        size += len(block)
        if size > limit:
            raise LimitError(thing, f"is larger than {limit} bytes")
        blake.update(block)
        sha.update(block)
        if sink is not None:
            sink.write(block)
    return Digests(size, blake.hexdigest(), sha.hexdigest())
