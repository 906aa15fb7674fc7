"""Keep a new certificate authority (CA) in the ring until the hosts switch to it by themselves.

A *staged* CA changes nothing that serves. Each has a version, and is stored in the secrets that
core/documents.py names: part 0 has the CA and the account, and each further part one certificate.

- The account refers to the one that it replaces, so only a reader of that can stage it.
- In a locked ring, part 0 also has the operator's signature for the CA's document.
- A restricted certificate is not staged, because the staged secrets follow the group's readers.
  Its own hosts renew it after the switch, like every other certificate of the former CA.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from msgspec import Struct

from steadlib.errors import DeniedError, FormatError
from steadlib.messages import from_plain, to_plain
from steadlib.wire import encode
from supervisor.base import clock
from supervisor.certificates import account, restriction
from supervisor.certificates.core import documents, schedule
from supervisor.certificates.core.documents import Authority, StoredCertificate
from supervisor.certificates.replacement import Replacement, commit, request_renewals
from supervisor.model.secrets import sealed
from supervisor.model.secrets.removed_readers import get_removed_readers
from supervisor.ring.lock.core import progress
from supervisor.ring.lock.core.proofs import Approval, Intent, parse_canonical
from supervisor.ring.lock.prover import building_on

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort


class StagedAccount(Struct, frozen=True, kw_only=True):
    directory: str
    email: str
    trust_anchor: str
    by: str
    fields: dict[str, Any]
    approval: str  # An encoded `Approval` in hexadecimal, or "" if the ring is not locked.


class StagedCertificate(Struct, frozen=True):
    name: str
    certificate: StoredCertificate


class Switch(Struct, frozen=True):
    """A staged CA that this host may put in force."""

    replacement: Replacement
    approval: Approval | None


def list_versions(host: HostPort, group: str) -> dict[int, dict[str, sealed.SealedSecret]]:
    """Return the secrets of each staged version by name."""
    versions: dict[int, dict[str, sealed.SealedSecret]] = {}
    for name in sealed.list_secret_names(host.records, group):
        version = documents.find_staged_version(name)
        if version and (secret := sealed.get_stored_secret(host.records, group, name)):
            versions.setdefault(version, {})[name] = secret
    return versions


async def stage(host: HostPort, group: str, version: int, replacement: Replacement) -> None:
    """Store a replacement under a version. Part 0 comes last, so it shows that all are stored."""
    authority = replacement.authority
    staged_account = StagedAccount(
        directory=authority.directory,
        email=authority.email,
        trust_anchor=authority.trust_anchor,
        by=authority.by,
        fields=replacement.account,
        approval=_approve(host, group, authority) if host.records.is_locked else "",
    )
    certificates = [
        StagedCertificate(name, certificate)
        for name, certificate in replacement.certificates.items()
        if restriction.get_allowed_hosts(host, group, name) is None
    ]
    for part, value in [*enumerate(certificates, 1), (0, staged_account)]:
        name, text = documents.name_staged_secret(version, part), json.dumps(to_plain(value))
        readers, by = replacement.readers, replacement.by
        secret = sealed.seal(group, name, text, readers, by=by, at=clock.wall())
        await host.ring.put(sealed.record_key(group, name), secret.encode_body(), expect=None)


def _approve(host: HostPort, group: str, authority: Authority) -> str:
    """Sign in advance the one write with which the group's hosts name this CA."""
    key = documents.authority_key(group)
    if (signer := host.ring.prover.find_signer(key)) is None:
        raise host.ring.prover.build_denial(key)
    record = host.records.get(key)
    revision = progress.get_next_range(record.version.major if record is not None else 0)
    claim = progress.claim_authority(authority.directory, authority.email, authority.trust_anchor)
    return encode(to_plain(signer.approve(Intent(key, revision, (claim,))))).hex()


def load(host: HostPort, group: str, version: int) -> Switch:
    """Return a staged CA. This host must be able to read it, and the present account.

    Raise DeniedError, TrustError or InputError if it can never be put in force.
    """
    name = documents.name_staged_secret(version)
    staged = _read_part(host, group, name, StagedAccount)
    secret = list_versions(host, group)[version][name]
    present = account.load_trusted_account(host, group)
    if present is None or not account.is_successor(host, group, staged.fields):
        raise DeniedError("the staged CA account", "does not refer to the present account")
    # Hosts may have gained or lost the group's secrets since the CA was staged.
    readers = {*present.readers, *secret.readers}
    replacement = Replacement(
        authority=Authority(
            directory=staged.directory,
            email=staged.email,
            trust_anchor=staged.trust_anchor,
            by=staged.by,
        ),
        account=staged.fields,
        certificates=dict(_iter_certificates(host, group, version)),
        readers=readers - get_removed_readers(host.records, group),
        by=secret.by,
    )
    if not host.records.is_locked or is_in_force(host, group, replacement.authority):
        return Switch(replacement, None)
    return Switch(replacement, _require_approval(host, group, staged))


def _read_part[T](host: HostPort, group: str, name: str, value_type: type[T]) -> T:
    text = sealed.read(host.records, host.ring.identity.key, f"{group}/{name}")
    try:
        return from_plain(json.loads(text), value_type, thing=f"secret {name}")
    except ValueError:
        raise FormatError(f"secret {name}", "is not a part of a staged CA") from None


def _iter_certificates(
    host: HostPort, group: str, version: int
) -> Iterator[tuple[str, StoredCertificate]]:
    """Yield the staged certificates, except those that time or an operator has overtaken."""
    own_key = host.ring.identity.key.public_key
    for secret_name, secret in list_versions(host, group)[version].items():
        if secret_name == documents.name_staged_secret(version) or own_key not in secret.readers:
            continue
        staged = _read_part(host, group, secret_name, StagedCertificate)
        name, certificate = staged.name, staged.certificate
        request = documents.read_request(host.records.get(documents.request_key(group, name)))
        is_wanted = request is not None and not request.is_uploaded
        is_shared = restriction.get_allowed_hosts(host, group, name) is None
        due_at = schedule.compute_renewal_time(certificate.valid_from, certificate.expires_at)
        if is_wanted and is_shared and clock.wall() < due_at:
            yield name, certificate


def _require_approval(host: HostPort, group: str, staged: StagedAccount) -> Approval:
    approval = parse_canonical(bytes.fromhex(staged.approval), Approval)
    if approval is None or not host.ring.lock.trust.is_approved(approval):
        raise DeniedError("the staged CA", "has no signature of a present operator")
    record = host.records.get(documents.authority_key(group))
    if record is not None and record.version.major >= approval.intent.revision:
        raise DeniedError("the staged CA", "was overtaken by another command")
    return approval


def is_in_force(host: HostPort, group: str, authority: Authority) -> bool:
    present = documents.read_authority(host.records.get(documents.authority_key(group)))
    return present is not None and present.id == authority.id


async def put_in_force(host: HostPort, group: str, switch: Switch) -> None:
    """Switch to a staged CA, or finish a switch that was interrupted."""
    authority = switch.replacement.authority
    if not is_in_force(host, group, authority):
        with building_on(switch.approval):
            await commit(host, group, switch.replacement)
        message = f"certificate authority set to {authority.directory}"
        host.journal.write("certificate", group, message, by=authority.by)
    remaining = []
    for name, record in documents.list_requests(host.records, group).items():
        request = documents.read_request(record)
        if request and not request.is_uploaded and request.ca_directory != authority.directory:
            remaining.append(name)
    await request_renewals(host, group, remaining)


async def discard(host: HostPort, group: str, version: int) -> None:
    for name in sorted(list_versions(host, group).get(version, ())):
        await host.ring.put(sealed.record_key(group, name), None, expect=None)
