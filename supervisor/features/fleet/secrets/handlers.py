"""Handle the requests with which `stead apply` stores secrets and changes their readers."""

from __future__ import annotations

from contextlib import suppress

from msgspec.structs import replace

from steadlib.errors import InputError
from supervisor.api.commands.configuration import config_secret
from supervisor.api.commands.configuration.config import format_author
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.features.fleet.secrets.messages import (
    CopyFleetSecret,
    ExcludeReaders,
    StoreFleetSecret,
)
from supervisor.features.snapshots import role_key
from supervisor.model.secrets import removed_readers, sealed
from supervisor.model.spec.spec import ServiceGroup


def list_admitted(host: Host, group: str, key: str) -> list[sealed.PublicKey]:
    """Return the hosts that owe their access to a reader rule or a role key, oldest first."""
    admitted = []
    with suppress(InputError):  # An unreadable secret can be replaced.
        if previous := sealed.get_stored_secret(host.records, group, key):
            admitted = previous.list_admitted()
    for peer in host.ring.members:
        if role_key.read_proven_key(host, peer):
            admitted.append(peer.announcement.public_key)
    return list(dict.fromkeys(admitted))


@handler()
async def store_secret(host: Host, request: StoreFleetSecret, _: ProgressCallback) -> None:
    group, key = config_secret.parse_secret_name(host, request)
    config_secret.check_with_features(host, group, key, "apply")
    secret = sealed.parse(request.body).with_admitted(list_admitted(host, group, key))
    await config_secret.store_value(host, replace(request, body=secret.encode_body()))


@handler()
async def exclude_readers(host: Host, request: ExcludeReaders, _: ProgressCallback) -> None:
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
    secret = sealed.seal(
        request.group,
        request.key,
        sealed.read(host.records, host.ring.identity.key, request.source),
        config_secret.find_public_keys(host, request.readers),
        by=request.by,
        at=sealed.read_stamp(host.records, request.source),
    )
    body = secret.encode_body()
    await store_secret(
        host, StoreFleetSecret(group=request.group, key=request.key, body=body, by=request.by), say
    )
