"""Encrypt a group's secrets in the ring so that only certain hosts can read them.

The ring replicates its records to every host. Each secret is a record
`group/<service.group>/secret/<key>`, which has these keys:

    box           the value, encrypted with its own random key, the *data key*
    readers       maps each reader's public key to the data key in a sealed box
    by, at        the user who stored it, and the Unix time
    verifier      a public key with which a host proves that it has the data key
    endorsement   a MAC of the readers, if they were changed without encrypting the value again
    fallback      the secret that this one replaced, which a reader restores if this one fails
    undoes        in a restored secret, the `at` of the value that failed
    failure       in a restored secret, the reason
    exposed       true if a removed reader knows the value, which then never becomes a fallback
    admitted      the first bytes of the keys of the readers that rules have added, oldest first

- `at` survives a change of readers, so it identifies a value without revealing anything about it.
- A reader is identified by its member identity key, from which its encryption key is derived.
  Having a certain name or running a certain service grants no access.
- The operator chooses the readers. To add one, the operator runs a command on a host that can
  already read the secret.
- When a reader is removed, the value is re-encrypted. The removed host has already seen the value,
  so it must also be rotated at its source.
- The group, key and readers are encrypted together with the value. A secret therefore cannot be
  moved to another group, and only a reader can change its readers.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from hashlib import blake2b
from hmac import compare_digest
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace
from nacl.bindings import crypto_secretbox, crypto_secretbox_open
from nacl.exceptions import CryptoError
from nacl.utils import random

from steadlib.errors import (
    DeniedError,
    FormatError,
    InputError,
    LimitError,
    NotFoundError,
    TrustError,
    UsageError,
)
from steadlib.limits import FACT_REASON_MAX, GROUP_AUTHOR_MAX, RING_FILE_MAX
from steadlib.wire import decode, decode_map, encode
from supervisor.base.text import coerce_timestamp, one_line, shorten_line
from supervisor.gossip.keys.identity import MemberKey, member_id, seal_for
from supervisor.gossip.messages import MemberId, Record
from supervisor.gossip.records.records import Records

KEY_BYTES, NONCE_BYTES = 32, 24
PublicKey = bytes
# A fallback must leave this much of a record free for its lineage or a failure.
SPARE_BYTES: Final = 2048
PREFIX_BYTES: Final = 6  # This tells readers apart, and leaves room for over 1,024 of them.


class SealedSecret(Struct, frozen=True):
    """An encrypted secret. The module docstring describes the fields."""

    box: bytes
    readers: Mapping[PublicKey, bytes]
    by: str = ""
    at: float = 0.0
    verifier: bytes = b""
    endorsement: bytes = b""
    fallback: SealedSecret | None = None
    undoes: float = 0.0
    failure: str = ""
    is_exposed: bool = False
    admitted: bytes = b""

    def to_fields(self) -> dict[str, object]:
        optional = {
            "verifier": self.verifier,
            "endorsement": self.endorsement,
            "fallback": self.fallback and self.fallback.to_fields(),
            "undoes": self.undoes,
            "exposed": self.is_exposed,
            "admitted": self.admitted,
            "failure": shorten_line(self.failure, FACT_REASON_MAX),
        }
        return {
            "box": self.box,
            "readers": dict(self.readers),
            "by": one_line(self.by, GROUP_AUTHOR_MAX),
            "at": self.at,
            **{key: value for key, value in optional.items() if value},
        }

    def without_history(self) -> SealedSecret:
        return replace(self, fallback=None, undoes=0.0, failure="")

    def list_admitted(self) -> list[PublicKey]:
        """Return the readers that rules have added, oldest first."""
        readers = {reader[:PREFIX_BYTES]: reader for reader in self.readers}
        starts = range(0, len(self.admitted), PREFIX_BYTES)
        prefixes = (self.admitted[start : start + PREFIX_BYTES] for start in starts)
        return [readers[prefix] for prefix in prefixes if prefix in readers]

    def with_admitted(self, hosts: Iterable[PublicKey]) -> SealedSecret:
        prefixes = (host[:PREFIX_BYTES] for host in hosts if host in self.readers)
        return replace(self, admitted=b"".join(prefixes))

    def list_dropped(self) -> set[PublicKey]:
        """Return the fallback's readers that have since been dropped because they are gone."""
        return self.fallback.readers.keys() - self.readers.keys() if self.fallback else set()

    def with_fallback(
        self, fallback: SealedSecret | None, gone: Iterable[PublicKey] = ()
    ) -> SealedSecret:
        """Set the fallback, unless it is too large or would bring back a former reader.

        The hosts in `gone` do not count, because no operator has revoked their access.
        """
        if fallback is not None and fallback.readers.keys() <= {*self.readers, *gone}:
            combined = replace(self, fallback=fallback.without_history())
            if len(encode(combined.to_fields())) <= RING_FILE_MAX - SPARE_BYTES:
                return combined
        return replace(self, fallback=None)

    def encode_body(self) -> bytes:
        """Encode the secret as a record body. Raise LimitError if it is too large."""
        encoded = encode(self.to_fields())
        if len(encoded) > RING_FILE_MAX:
            raise LimitError(
                "secret",
                f"is too large for {len(self.readers)} hosts",
                next="reference an AWS secret or a file instead",
            )
        return encoded

    def get_reader_ids(self) -> frozenset[MemberId]:
        """Return the member IDs of the readers."""
        return frozenset(map(member_id, self.readers))


def record_key(group: str, name: str) -> str:
    return f"{make_secret_prefix(group)}{name}"


def make_secret_prefix(group: str) -> str:
    return f"group/{group}/secret/"


def parse(body: bytes) -> SealedSecret:
    """Parse a record body. Raise FormatError or LimitError if it is invalid."""
    fields = decode_map(body, subject="secret", limit=RING_FILE_MAX)
    return replace(
        _parse_value(fields),
        fallback=_parse_value(fields["fallback"]) if "fallback" in fields else None,
        undoes=coerce_timestamp(fields.get("undoes")),
        failure=one_line(fields.get("failure"), FACT_REASON_MAX),
    )


def _parse_value(fields: Any) -> SealedSecret:
    match fields:
        case {"box": bytes(box), "readers": dict(readers)} if all(
            type(public) is bytes and len(public) == KEY_BYTES and type(sealed) is bytes
            for public, sealed in readers.items()
        ):
            return SealedSecret(
                box,
                readers,
                one_line(fields.get("by"), GROUP_AUTHOR_MAX),
                coerce_timestamp(fields.get("at")),
                verifier if isinstance(verifier := fields.get("verifier"), bytes) else b"",
                mac if isinstance(mac := fields.get("endorsement"), bytes) else b"",
                is_exposed=fields.get("exposed") is True,
                admitted=admitted if isinstance(admitted := fields.get("admitted"), bytes) else b"",
            )
    raise FormatError("secret", "is not a valid encrypted secret")


def seal(
    group: str,
    name: str,
    value: str,
    readers: Collection[PublicKey],
    *,
    by: str = "",
    at: float = 0.0,
) -> SealedSecret:
    """Encrypt a value for `readers`. Raise UsageError if there are none."""
    if not readers:
        raise UsageError(
            f"secret {name} of {group}",
            "would not be readable by any host",
            next="specify the hosts with --for HOST,HOST",
        )
    key, nonce = random(KEY_BYTES), random(NONCE_BYTES)
    box = nonce + crypto_secretbox(encode([group, name, value, hash_readers(readers)]), nonce, key)
    envelopes = {public: seal_for(public, key) for public in readers}
    return SealedSecret(box, envelopes, by, at, derive_signing_key(key).public_key)


def derive_signing_key(data_key: bytes) -> MemberKey:
    """Return the key pair whose public key is the secret's `verifier`."""
    return MemberKey(blake2b(key=data_key, digest_size=32, person=b"stead verifier").digest())


def share(secret: SealedSecret, data_key: bytes, readers: Collection[PublicKey]) -> SealedSecret:
    """Change a secret's readers without encrypting the value again.

    Hosts in a locked ring must use this, because an operator has approved the encrypted value.
    """
    envelopes = {
        public: secret.readers.get(public) or seal_for(public, data_key) for public in readers
    }
    shared = replace(secret, readers=envelopes, endorsement=_endorse(data_key, readers))
    return _inherit(shared, secret)


def _inherit(secret: SealedSecret, previous: SealedSecret) -> SealedSecret:
    secret = secret.with_admitted(previous.list_admitted())
    return secret.with_fallback(previous.fallback, previous.list_dropped())


def _endorse(data_key: bytes, readers: Iterable[PublicKey]) -> bytes:
    return blake2b(hash_readers(readers), key=data_key, person=b"stead readers").digest()[:32]


def open_data_key(secret: SealedSecret, member_key: MemberKey) -> bytes | None:
    """Return the data key, or None if this member cannot obtain the one that has the verifier."""
    try:
        data_key = member_key.unseal(secret.readers[member_key.public_key])
        return data_key if derive_signing_key(data_key).public_key == secret.verifier else None
    except CryptoError, KeyError, ValueError, TypeError:
        return None


def hash_readers(readers: Iterable[PublicKey]) -> bytes:
    return blake2b(b"".join(sorted(readers)), digest_size=32).digest()


def unseal(secret: SealedSecret, group: str, name: str, member_key: MemberKey) -> str:
    """Decrypt a secret with this member's key.

    Raise DeniedError if the member is not a reader. Raise TrustError if the secret was tampered
    with or belongs to another group or key.
    """
    if member_key.public_key not in secret.readers:
        raise DeniedError(
            f"secret ring:{group}/{name}",
            "is not encrypted for this host",
            next=(
                f"run on a host that can read the secret: stead config secret-readers {group} "
                "--add HOST"
            ),
        )
    try:
        key = member_key.unseal(secret.readers[member_key.public_key])
        payload = decode(
            crypto_secretbox_open(secret.box[NONCE_BYTES:], secret.box[:NONCE_BYTES], key),
            thing="secret",
        )
    except CryptoError, ValueError, TypeError, InputError:
        payload = None
    match payload:
        case [str(stored_group), str(stored_name), str(value), bytes(readers_hash)]:
            is_same_secret = stored_group == group and stored_name == name
            is_endorsed = compare_digest(secret.endorsement, _endorse(key, secret.readers))
            if is_same_secret and (is_endorsed or readers_hash == hash_readers(secret.readers)):
                return value
        case _:
            pass
    raise TrustError(f"secret {name} of {group}", "was altered, or belongs to another key or group")


def read(records: Records, member_key: MemberKey, location: str) -> str:
    """Return the value of the secret that a reference names as `GROUP/KEY`.

    Raise NotFoundError if it is not stored. Errors from `parse` and `unseal` propagate.
    """
    group, _, name = location.partition("/")
    if (secret := get_stored_secret(records, group, name)) is None:
        raise NotFoundError(
            f"secret ring:{location}",
            "is not set",
            next=f"stead config apply --secret {group} {name}",
        )
    return unseal(secret, group, name, member_key)


def read_stamp(records: Records, location: str) -> float:
    """Return the `at` of the secret `GROUP/KEY`, or 0 if it is missing or invalid."""
    group, _, name = location.partition("/")
    try:
        secret = get_stored_secret(records, group, name)
    except InputError:
        return 0.0
    return 0.0 if secret is None else secret.at


def get_stored_secret(records: Records, group: str, name: str) -> SealedSecret | None:
    record = records.get(record_key(group, name))
    return None if record is None or record.body is None else parse(record.body)


def list_secret_names(records: Records, group: str) -> list[str]:
    """Return the keys of the group's secrets."""
    return [
        key.removeprefix(make_secret_prefix(group))
        for key in records.keys(make_secret_prefix(group))
    ]


def iter_secrets(records: Records) -> Iterator[tuple[str, str, Record, SealedSecret]]:
    """Yield the group, name, record and content of each valid secret in the ring."""
    for record in filter(None, map(records.get, records.keys("group/"))):
        match record.key.split("/"):
            case [_, group, "secret", name] if record.body is not None:
                try:
                    secret = parse(record.body)
                except InputError:
                    continue
                yield group, name, record, secret


def change_readers(
    secret: SealedSecret,
    group: str,
    name: str,
    member_key: MemberKey,
    *,
    add: Collection[PublicKey] = (),
    remove: Collection[PublicKey] = (),
    gone: Collection[PublicKey] = (),
    keeps_data_key: bool = False,
) -> SealedSecret:
    """Re-encrypt a secret for a new set of readers. `member_key` must be a current reader.

    Unlike `remove`, `gone` drops readers without losing the fallback. For `keeps_data_key`, see
    `share`.
    Raise DeniedError or TrustError if it cannot be decrypted, and UsageError if no reader would
    remain.
    """
    value = unseal(secret, group, name, member_key)
    remaining = secret.readers.keys() - (set(gone) - set(remove))
    secret = replace(secret, readers={reader: secret.readers[reader] for reader in remaining})
    readers = {*secret.readers, *add} - set(remove)
    if not readers:
        raise UsageError(
            f"secret {name} of {group}",
            "would not be readable by any host",
            next="add another host with --add HOST",
        )
    if keeps_data_key and (data_key := open_data_key(secret, member_key)) is not None:
        return share(secret, data_key, readers)
    return reseal(secret, group, name, value, readers)


def reseal(
    secret: SealedSecret, group: str, name: str, value: str, readers: Collection[PublicKey]
) -> SealedSecret:
    """Encrypt a secret's value with a new data key.

    The fallback is never encrypted for new readers, because any host could have attached it.
    """
    resealed = seal(group, name, value, readers, by=secret.by, at=secret.at)
    resealed = replace(
        resealed, undoes=secret.undoes, failure=secret.failure, is_exposed=secret.is_exposed
    )
    return _inherit(resealed, secret)


def choose_readers(
    requested: Collection[PublicKey], current: SealedSecret | None, others: Iterable[SealedSecret]
) -> frozenset[PublicKey]:
    """Choose the readers for a new value.

    Use the hosts that the operator named. If there are none, use the readers of the previous value,
    or else those of the group's newest secret. Running one of the group's services does not make a
    host a reader, because any host can claim to do so.
    """
    previous = current or max(others, key=lambda secret: secret.at, default=None)
    if requested or previous is None:
        return frozenset(requested)
    return frozenset(previous.readers)
