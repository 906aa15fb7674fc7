"""Handle the requests with which `stead apply` stores secrets and changes their readers.

- A secret's *readers* are the hosts for which its value is encrypted. Only a reader can add one.
- A value's *stamp* is the time at which it was set. A copy keeps it, so equal stamps mean equal
  values.
- A *consent* is an operator's permission, kept on one reader's disk for an hour, to add certain
  hosts. That reader uses it once a published revision gives those hosts the role.
- An *excluded* reader is listed in the group's table of removed readers, and gets no new value.
  Another row of that table undoes the removal.
- An *admitted* reader owes its access to a rule for AWS instances, not to its name in the file.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from hmac import compare_digest

from msgspec.structs import replace
from nacl.exceptions import CryptoError

from steadlib.errors import InputError, SteadError
from steadlib.listing import summarize_names
from supervisor.api.commands.configuration import config_secret
from supervisor.api.commands.configuration.config import format_author
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.api.waiter import wait_for_change
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.fleet import role_key
from supervisor.fleet.core.backup_rules import get_reading_service
from supervisor.fleet.core.owner_lookup import find_declaration
from supervisor.fleet.secrets.facts import list_excluded, list_obsolete
from supervisor.fleet.secrets.messages import (
    AwaitReaders,
    CompareFleetSecrets,
    ConsentToReaders,
    CopyFleetSecret,
    ExcludeReaders,
    StoreFleetSecret,
    hash_value,
)
from supervisor.fleet.secrets.reader_consents import Consent
from supervisor.fleet.secrets.reader_follower import ReaderFollower
from supervisor.model.groups.change_outcome import ChangeOutcome, ChangeState
from supervisor.model.secrets import removed_readers, sealed
from supervisor.model.secrets.versions import split_name
from supervisor.model.spec.spec import ServiceGroup


def list_admitted(host: Host, group: str, key: str) -> list[sealed.PublicKey]:
    """Return the hosts that owe their access to a reader rule or a role key, oldest first."""
    admitted = []
    with suppress(InputError):  # An unreadable secret can be replaced.
        if previous := sealed.get_stored_secret(host.records, group, key):
            admitted = previous.list_admitted()
    # An instance that has proved that it has its role's key counts as admitted too.
    for peer in host.ring.members:
        if role_key.read_proven_key(host, peer):
            admitted.append(peer.announcement.public_key)
    return list(dict.fromkeys(admitted))


@handler()
async def store_secret(host: Host, request: StoreFleetSecret, _: ProgressCallback) -> None:
    """Store a value that the client has encrypted, and record which readers were admitted."""
    group, key = config_secret.parse_secret_name(host, request)
    config_secret.check_with_features(host, group, key, "apply")
    secret = sealed.parse(request.body).with_admitted(list_admitted(host, group, key))
    await config_secret.store_value(host, replace(request, body=secret.encode_body()))
    if host.records.is_locked and split_name(key)[1]:  # Hosts could not sign the deletions.
        with suppress(InputError):
            declaration = find_declaration(host.records, get_reading_service(group))
            for name in list_obsolete(host, group, declaration):
                await config_secret.remove_secret(host, group, name, format_author(host, request))


@handler()
async def exclude_readers(host: Host, request: ExcludeReaders, _: ProgressCallback) -> None:
    """Exclude some readers of a group, and undo the exclusion of others."""
    group = str(ServiceGroup.parse(request.group))
    excluded = [config_secret.find_reader(host, group, reader) for reader in request.exclude]
    allowed = config_secret.find_public_keys(host, request.allow)
    rows = removed_readers.build_removal_rows(excluded)
    rows |= removed_readers.build_undo_rows(host.records, group, allowed)
    await host.ring.add_rows(removed_readers.make_table_key(group), rows)
    author = format_author(host, request)
    host.journal.write("config", group, "removed readers changed", by=author)


@handler()
async def copy_secret(host: Host, request: CopyFleetSecret, say: ProgressCallback) -> None:
    """Give a key the value of another one, which this host must be able to read."""
    read = partial(sealed.read, host.records, host.ring.identity.key)
    value = read(request.source)
    # With `only_if_equal`, the copy only gives two equal values the same stamp.
    if request.only_if_equal and read(f"{request.group}/{request.key}") != value:
        return
    secret = sealed.seal(
        request.group,
        request.key,
        value,
        config_secret.find_public_keys(host, request.readers),
        by=request.by,
        at=sealed.read_stamp(host.records, request.source),
    )
    body = secret.encode_body()
    await store_secret(
        host, StoreFleetSecret(group=request.group, key=request.key, body=body, by=request.by), say
    )


@handler()
async def compare_secrets(
    host: Host, request: CompareFleetSecrets, _: ProgressCallback
) -> dict[str, bool]:
    own_key, results = host.ring.identity.key, {}
    for location, digest in request.digests.items():
        with suppress(SteadError, CryptoError, ValueError):
            value = sealed.read(host.records, own_key, location)
            results[location] = compare_digest(hash_value(value), own_key.unseal(digest))
    return results


@handler()
async def consent_to_readers(host: Host, request: ConsentToReaders, _: ProgressCallback) -> None:
    """Keep a consent for the values that are stored now. Remotely, it needs a signed request."""
    group = str(ServiceGroup.parse(request.group))
    # In an unlocked ring, a token could publish the declaration too, and so obtain the values.
    if request.is_remote and not host.records.is_locked:
        raise config_secret.build_remote_readers_error(host, group)
    public_keys = config_secret.find_public_keys(host, request.member_ids)
    stamps = {}
    for key in request.keys:
        if secret := sealed.get_stored_secret(host.records, group, key):
            sealed.unseal(secret, group, key, host.ring.identity.key)  # This host must read it.
            stamps[key] = secret.at
    consent = Consent(
        group=group,
        public_keys=tuple(public_keys),
        stamps=stamps,
        removals=tuple(removed_readers.build_undo_rows(host.records, group, public_keys)),
        needs_lock=request.is_remote,
        given_at=clock.wall(),
    )
    host.parts[ReaderFollower].accept(consent)
    names = ", ".join(config_secret.format_readers(host, public_keys))
    message = f"{names} may become readers if the fleet's declaration gives them the role"
    host.journal.write("config", group, message, by=format_author(host, request))


def observe_readers(host: Host, group: str, request: AwaitReaders) -> ChangeOutcome:
    subject = f"the change of the readers of {group}"
    excluded = set(list_excluded(host, group))
    unfinished = []
    for key in request.keys:
        if secret := sealed.get_stored_secret(host.records, group, key):
            readers = {reader.hex() for reader in secret.get_reader_ids()}
            has_added = (readers - excluded).issuperset(request.added)
            if not has_added or not readers.isdisjoint(request.removed):
                unfinished.append(key)
    if not unfinished:
        return ChangeOutcome(ChangeState.APPLIED, subject)
    reason = f"waiting for a reader to encrypt {summarize_names(unfinished)} again"
    return ChangeOutcome(
        ChangeState.PENDING, subject, reason, f"stead config secret-readers {group}"
    )


@handler()
async def await_readers(host: Host, request: AwaitReaders, say: ProgressCallback) -> None:
    observe = partial(observe_readers, host, str(ServiceGroup.parse(request.group)), request)
    await wait_for_change(host, observe, request.wait_s, say)
