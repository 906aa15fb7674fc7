"""Sign and verify attestations, which are in-toto statements in DSSE envelopes.

The Ed25519 signature is made with an origin key. It covers both the payload and its type, so it
cannot be reused for another purpose. `keyid` is the name of the key. The formats are DSSE 1.0 and
in-toto Statement 1, which other tools can read. See docs/reference/attestations.md.

The parameter `thing` names the attestations in error messages.
"""

from __future__ import annotations

import base64
import binascii
import json
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from hart.keys.format import KeyName, PublicSigningKey, SecretSigningKey
from steadlib.errors import FormatError, TrustError

PAYLOAD_TYPE: Final = "application/vnd.in-toto+json"
STATEMENT_TYPE: Final = "https://in-toto.io/Statement/v1"
SIGNATURE_SIZE: Final = 64  # In bytes.

# Returns the trusted public key with a given name, or raises an error.
type Trust = Callable[[KeyName], PublicSigningKey]
# The (algorithm, lowercase hex digest) pairs of one package.
type Digests = Collection[tuple[str, str]]


class Kind(StrEnum):
    """A type of attestation that Stead writes. The values are the command-line names."""

    SBOM = "sbom"
    PROVENANCE = "provenance"
    TESTS = "tests"


PREDICATE_TYPES: Final = {
    Kind.SBOM: "https://cyclonedx.org/bom",
    Kind.PROVENANCE: "https://slsa.dev/provenance/v1",
    Kind.TESTS: "https://in-toto.io/attestation/test-result/v0.1",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject:
    """A file that an attestation describes. `digests` maps algorithms to lowercase hex."""

    name: str
    digests: Mapping[str, str]


@dataclass(frozen=True, slots=True, kw_only=True)
class Statement:
    """A verified attestation. `kind` is None for types that Stead does not write."""

    key: KeyName
    kind: Kind | None
    predicate_type: str
    subjects: tuple[Subject, ...]
    predicate: Mapping[str, Any]

    def covers(self, digests: Digests) -> bool:
        """Return whether any subject has one of the given digests."""
        return any(
            subject.digests.get(name) == value
            for subject in self.subjects
            for name, value in digests
        )


def sign(
    kind: Kind, subjects: tuple[Subject, ...], predicate: Mapping[str, Any], key: SecretSigningKey
) -> bytes:
    """Sign an in-toto statement and return its envelope as one line of JSON."""
    statement = {
        "_type": STATEMENT_TYPE,
        "subject": [
            {"name": subject.name, "digest": dict(subject.digests)} for subject in subjects
        ],
        "predicateType": PREDICATE_TYPES[kind],
        "predicate": predicate,
    }
    return seal(PAYLOAD_TYPE, compact(statement), key)


def seal(payload_type: str, payload: bytes, key: SecretSigningKey) -> bytes:
    """Sign a payload and return its DSSE envelope as one line of JSON."""
    # `key.sign` returns the signature followed by the message, and DSSE stores only the signature.
    signature = key.sign(signed_bytes(payload_type, payload))[:SIGNATURE_SIZE]
    signatures = [{"keyid": str(key.key), "sig": base64.b64encode(signature).decode()}]
    envelope = {
        "payload": base64.b64encode(payload).decode(),
        "payloadType": payload_type,
        "signatures": signatures,
    }
    return compact(envelope) + b"\n"


def compact(value: object) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode("utf-8", "replace")


def signed_bytes(payload_type: str, payload: bytes) -> bytes:
    """Return the DSSE pre-authentication encoding, which is what the signature covers."""
    encoded_type = payload_type.encode()
    return b"DSSEv1 %d %b %d %b" % (len(encoded_type), encoded_type, len(payload), payload)


def open_envelope(line: bytes, origin: str, trust: Trust, *, thing: str) -> Statement | None:
    """Verify an envelope that `origin` signed, and return its statement.

    Return None for lines from other tools or signers. See `unseal` for the exceptions.
    """
    unsealed = unseal(line, PAYLOAD_TYPE, origin, trust, thing=thing)
    if unsealed is None:
        return None
    key_name, payload = unsealed
    return _parse_statement(payload, key_name, thing)


def unseal(
    line: bytes, payload_type: str, origin: str | None, trust: Trust, *, thing: str
) -> tuple[KeyName, bytes] | None:
    """Verify an envelope, and return the signing key's name and the payload.

    Return None if the envelope has another payload type or was not signed by a key of `origin`. If
    `origin` is None, any origin is accepted.

    Raise TrustError for an invalid signature. If the key is unknown, the exception from `trust`
    propagates.
    """
    try:
        envelope = json.loads(line)
        actual_type = envelope["payloadType"]
        payload = base64.b64decode(envelope["payload"], validate=True)
        signatures = [
            (str(entry.get("keyid", "")), base64.b64decode(entry["sig"], validate=True))
            for entry in envelope["signatures"]
        ]
    except ValueError, KeyError, TypeError, AttributeError, RecursionError, binascii.Error:
        return None
    if actual_type != payload_type:
        return None
    for keyid, signature in signatures:
        key_name = _parse_key_name(keyid)
        if key_name is None or origin not in (None, key_name.name):  # `name` is the key's origin.
            continue
        key = trust(key_name)
        try:
            key.open(signature + signed_bytes(payload_type, payload))  # Verify the signature.
        except TrustError as error:
            cause = f"the signature of {key_name} is not valid: the file is damaged or was modified"
            raise TrustError(
                thing,
                cause,
                next="do not use this file; download it again from a trusted source",
                reason="invalid_signature",
            ) from error
        return key_name, payload
    return None


def _parse_key_name(text: str) -> KeyName | None:
    try:
        return KeyName.parse(text)
    except FormatError:
        return None


def _parse_statement(payload: bytes, key: KeyName, thing: str) -> Statement:
    """Parse a verified payload, or raise FormatError if it is not an in-toto statement."""
    try:
        data = json.loads(payload)
        if data["_type"] != STATEMENT_TYPE:
            raise FormatError(
                thing, f"has a statement of type {data['_type']!r:.99}, not {STATEMENT_TYPE}"
            )
        subjects = tuple(
            Subject(
                name=str(subject.get("name", "")),
                digests={
                    str(name): str(value).lower() for name, value in subject["digest"].items()
                },
            )
            for subject in data["subject"]
        )
        predicate_type = str(data["predicateType"])
        predicate = dict(data.get("predicate") or {})
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise FormatError(thing, "has a document that is not an in-toto statement") from error
    kind = next((kind for kind, uri in PREDICATE_TYPES.items() if uri == predicate_type), None)
    return Statement(
        key=key, kind=kind, predicate_type=predicate_type, subjects=subjects, predicate=predicate
    )
