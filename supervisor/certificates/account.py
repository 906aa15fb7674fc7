"""Decide whether to trust the certificate authority (CA) account stored in the ring.

Any member can store a secret for any set of readers, because encryption needs only public keys. The
readers of a group's account also receive its future private keys. To detect a forged account, each
account created by `stead certificate authority` contains a seed and the digests of earlier seeds,
which only the readers of the earlier accounts know.

A host remembers the seed of the account that it accepted. It accepts a replacement only if the
replacement has the same seed or lists its digest. The first account is trusted on first use. Hosts
preserve the seed when they register with the CA, even if two do so concurrently.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from hashlib import blake2b
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from steadlib.errors import DeniedError
from steadlib.files import make_dirs, read_optional, write_atomic
from supervisor.certificates.core.documents import ACCOUNT_SECRET, BINDING_FIELD
from supervisor.model.secrets import sealed

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

PREVIOUS_DIGESTS_FIELD: Final = "before"  # The digests of earlier seeds, newest first.
SEED_FIELD: Final = "seed"
# The number of recent digests to keep. A host that was down for more account changes than this
# needs an operator's help.
DIGESTS_KEPT: Final = 16
FILE_MAX: Final = 4096


class TrustedAccount(Struct, frozen=True, kw_only=True):
    """A CA account that this host trusts.

    `fields` is passed to certificate orders. `proof_fields` holds the seed and digests that other
    hosts use to verify the account.
    """

    fields: Mapping[str, object]
    proof_fields: Mapping[str, object]
    readers: Collection[sealed.PublicKey]


def load_trusted_account(host: HostPort, group: str) -> TrustedAccount | None:
    """Return the group's verified account, or None if this host can read none.

    Raise DeniedError if the account was replaced by a host that could not read the previous one,
    and StorageError if the stored digests cannot be accessed.
    """
    secret = sealed.get_stored_secret(host.records, group, ACCOUNT_SECRET)
    own_key = host.ring.identity.key
    if secret is None or own_key.public_key not in secret.readers:
        return None
    fields = _parse_fields(sealed.unseal(secret, group, ACCOUNT_SECRET, own_key))
    known_digests = _read_known_digests(host, group)
    account_digests = _list_digests(fields)
    if not is_successor(host, group, fields):
        raise DeniedError(
            f"CA account of {group}",
            "was replaced by a host that could not read the previous account, so this host will "
            "not request certificates",
            next=(
                "on a host that could read the previous account: stead certificate authority "
                f"{group} ADDRESS --for HOST,HOST"
            ),
        )
    merged_digests = list(dict.fromkeys([*account_digests, *known_digests]))[:DIGESTS_KEPT]
    if merged_digests != known_digests:
        path = _get_digests_path(host, group)
        make_dirs(path.parent, mode=0o700)
        write_atomic(path, "\n".join(merged_digests).encode(), mode=0o600)
    proof_fields = {
        key: value for key, value in fields.items() if key in (PREVIOUS_DIGESTS_FIELD, SEED_FIELD)
    }
    return TrustedAccount(
        fields=select_order_fields(fields), proof_fields=proof_fields, readers=secret.readers
    )


def is_successor(host: HostPort, group: str, fields: Mapping[str, object]) -> bool:
    """Return whether an account is the one that this host has accepted, or refers to it."""
    known_digests = _read_known_digests(host, group)
    return not known_digests or known_digests[0] in _list_digests(fields)


def select_order_fields(fields: Mapping[str, object]) -> dict[str, object]:
    """Return the fields of an account that an order needs."""
    return {
        key: value
        for key, value in fields.items()
        if key not in (PREVIOUS_DIGESTS_FIELD, SEED_FIELD)
    }


def serialize_account(host: HostPort, group: str, fields: Mapping[str, object]) -> str:
    """Serialize an account that a host has registered with the CA.

    Raise DeniedError as `load_trusted_account` does.
    """
    account = load_trusted_account(host, group)
    if account is None:
        return json.dumps(fields)
    # Keep the external account binding in case the CA forgets the account.
    binding = (
        {BINDING_FIELD: account.fields[BINDING_FIELD]} if BINDING_FIELD in account.fields else {}
    )
    return json.dumps({**fields, **binding, **account.proof_fields})


def link_to_previous_account(
    host: HostPort, group: str, secret: sealed.SealedSecret
) -> sealed.SealedSecret:
    """Add this host's remembered digests to an operator's new account.

    Return the secret unchanged if this host is not one of its readers. Raise TrustError if it
    cannot be decrypted.
    """
    own_key = host.ring.identity.key
    if own_key.public_key not in secret.readers:
        return secret
    fields = _parse_fields(sealed.unseal(secret, group, ACCOUNT_SECRET, own_key))
    text = json.dumps({**fields, PREVIOUS_DIGESTS_FIELD: _read_known_digests(host, group)})
    return sealed.seal(group, ACCOUNT_SECRET, text, secret.readers, by=secret.by, at=secret.at)


def adds_readers(host: HostPort, group: str, secret: sealed.SealedSecret) -> bool:
    """Return whether a new account has readers that the trusted account lacks.

    Return False for a group's first account. Raise DeniedError as `load_trusted_account` does.
    """
    account = load_trusted_account(host, group)
    readers = set(account.readers) if account is not None else set()
    is_first_account = not _read_known_digests(host, group)
    return not is_first_account and not readers.issuperset(secret.readers)


def _parse_fields(text: str) -> Mapping[str, object]:
    try:
        document = json.loads(text)
    except ValueError:
        return {}
    return document if isinstance(document, dict) else {}


def _list_digests(fields: Mapping[str, object]) -> list[str]:
    """Return the digests of an account's own seed and of the earlier ones, newest first."""
    seed = fields.get(SEED_FIELD)
    own_digests = [_digest(seed)] if isinstance(seed, str) else []
    return own_digests + _get_previous_digests(fields)


def _get_previous_digests(fields: Mapping[str, object]) -> list[str]:
    digests = fields.get(PREVIOUS_DIGESTS_FIELD)
    if not isinstance(digests, list):
        return []
    # A digest has 16 bytes, which are 32 hexadecimal digits.
    valid_digests = [digest for digest in digests if isinstance(digest, str) and len(digest) == 32]
    return valid_digests[:DIGESTS_KEPT]


def _digest(text: str) -> str:
    return blake2b(text.encode(), digest_size=16).hexdigest()


def _get_digests_path(host: HostPort, group: str) -> Path:
    return host.settings.rollouts_dir.parent / "certificate-accounts" / group


def _read_known_digests(host: HostPort, group: str) -> list[str]:
    data = read_optional(_get_digests_path(host, group), limit=FILE_MAX) or b""
    return data.decode(errors="replace").split()
