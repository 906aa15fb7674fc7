"""Handle `certificate hosts`, which restricts the keys of certificates to certain hosts."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress

from steadlib.errors import ConflictError, DeniedError
from supervisor.api.commands.configuration import config_secret
from supervisor.api.commands.configuration.config import format_author
from supervisor.api.commands.deploy_view import resolve_config_group
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.certificates import account
from supervisor.certificates.core import documents
from supervisor.certificates.messages import (
    CertificateHosts,
    CertificateHostsList,
    CertificateUser,
    ChangeCertificateHosts,
)
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.member_versions import require_supported_members
from supervisor.model.groups.web_routes import get_memberless_tables
from supervisor.model.lock.scopes import FLEET_KEY
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.secrets import sealed
from supervisor.model.secrets.removed_readers import get_removed_readers
from supervisor.model.secrets.restrictions import get_allowed_readers, get_restriction_name


@handler()
async def change_hosts(
    host: Host, request: ChangeCertificateHosts, _: ProgressCallback
) -> CertificateHostsList:
    group = str(resolve_config_group(host, request.group))
    names = [documents.normalize_domain_name(name) for name in request.names]
    if request.hosts is not None:
        if request.is_remote and not host.records.is_locked:
            raise config_secret.build_remote_readers_error(host, group)
        author = format_author(host, request)
        if request.hosts:
            await restrict_unless_shared(host, group, names, request.hosts, author)
        else:
            for name in names:
                await lift_restriction(host, group, name, author)
    return CertificateHostsList(
        group=group,
        rows=[build_row(host, group, name) for name in names],
    )


async def restrict_unless_shared(
    host: Host, group: str, names: Sequence[str], hosts: Sequence[str], author: str
) -> None:
    """Restrict certificates, or raise ConflictError if the group has or just gets a share.

    A host refuses to publish a share once it knows of a restriction. If it has published one before
    that, this host learns of it within the time of a round trip, and reverts the restriction.
    """
    if host.data_guard.uses_share(group):
        raise build_share_error(group)
    unrestricted = [name for name in names if not build_row(host, group, name).is_restricted]
    for name in names:
        await restrict(host, group, name, hosts, author)
    # A project restricts each of its domains, and has no share for which it should wait.
    is_project_proxy = group == PROXY_GROUP and host.records.get(FLEET_KEY) is None
    if not unrestricted or is_project_proxy:
        return
    await asyncio.sleep(2 * host.ring.propagation_s)
    if host.data_guard.uses_share(group):
        for name in unrestricted:
            await lift_restriction(host, group, name, author)
        raise build_share_error(group)


def build_share_error(group: str) -> ConflictError:
    return ConflictError(
        group,
        "has shared-data, so its keys are on a share that other hosts can read",
        next="serve the domain through the reverse proxy, or remove shared-data first",
    )


async def restrict(host: Host, group: str, name: str, hosts: Sequence[str], author: str) -> None:
    """Make `hosts` the only readers of a domain's current and future certificates."""
    key = documents.secret_name(name)
    allowed = get_allowed_readers(host.records, group, key)
    if allowed is None:
        require_supported_members(host.records, host.ring.members.list_live_members())
    # The ring may have forgotten a host that is to stay a reader.
    known = {member_id(public_key).hex(): public_key for public_key in allowed or ()}
    readers = {known[text] for text in hosts if text in known}
    readers.update(config_secret.find_public_keys(host, set(hosts) - known.keys()))
    revision = config_secret.get_revision(host, group, key)
    certificate = reencrypt_certificate(host, group, name, readers)
    await config_secret.undo_removals(host, group, readers)
    if frozenset(readers) != allowed:
        restriction_name = get_restriction_name(key)
        await config_secret.put_secret(
            host,
            group,
            restriction_name,
            sealed.seal(group, restriction_name, "", readers, by=author, at=clock.wall()),
            expect=config_secret.get_revision(host, group, restriction_name),
        )
    if certificate is not None:
        await config_secret.put_secret(host, group, key, certificate, expect=revision)
    reader_names = ", ".join(config_secret.format_readers(host, readers))
    host.journal.write(
        "certificate", group, f"certificate for {name} restricted to {reader_names}", by=author
    )


async def lift_restriction(host: Host, group: str, name: str, author: str) -> None:
    """Share a domain's certificate with all hosts that can read the group's CA account."""
    key = documents.secret_name(name)
    if (allowed := get_allowed_readers(host.records, group, key)) is None:
        return
    stored = sealed.get_stored_secret(host.records, group, key)
    readers = set(allowed if stored is None else stored.readers)
    with suppress(DeniedError):  # The readers of a forged account get nothing.
        if (trusted_account := account.load_trusted_account(host, group)) is not None:
            readers |= set(trusted_account.readers) - get_removed_readers(host.records, group)
    if (certificate := reencrypt_certificate(host, group, name, readers)) is not None:
        revision = config_secret.get_revision(host, group, key)
        await config_secret.put_secret(host, group, key, certificate, expect=revision)
    await config_secret.remove_secret(host, group, get_restriction_name(key), author)


def reencrypt_certificate(
    host: Host, group: str, name: str, readers: Collection[sealed.PublicKey]
) -> sealed.SealedSecret | None:
    """Return the stored certificate encrypted for `readers`, or None if nothing has to change.

    Raise DeniedError if this host cannot read the certificate.
    """
    key, own_key = documents.secret_name(name), host.ring.identity.key
    stored = sealed.get_stored_secret(host.records, group, key)
    if stored is None:
        return None
    if own_key.public_key not in stored.readers:
        forget = shlex.join(["stead", "config", "secret-readers", group, "--forget", key])
        reader_names = ", ".join(config_secret.format_readers(host, stored.readers))
        raise DeniedError(
            f"certificate for {name}",
            "is not encrypted for this host",
            next=f"run the command on one of {reader_names}; if they are lost, first run {forget}",
        )
    if stored.readers.keys() == set(readers):
        return None
    removed = stored.readers.keys() - set(readers)
    return sealed.change_readers(stored, group, key, own_key, add=readers, remove=removed)


def build_row(host: Host, group: str, name: str) -> CertificateHosts:
    allowed = get_allowed_readers(host.records, group, documents.secret_name(name))
    return CertificateHosts(
        name=name,
        is_restricted=allowed is not None,
        hosts=config_secret.format_readers(host, allowed or ()),
        members=sorted(member_id(public_key).hex() for public_key in allowed or ()),
        users=list(iter_users(host, name)),
    )


def iter_users(host: Host, name: str) -> Iterator[CertificateUser]:
    """Yield the service groups that have a domain for which a certificate is valid."""
    for group, all_members in host.census.groups.items():
        members = [
            member
            for member in all_members
            if member.host_health is not MemberHealth.DEPARTED
            and member.web is not None
            and is_valid_for_any(name, member.web.domains)
        ]
        if members:
            yield CertificateUser(
                group=group,
                members=[member.sys.member_id for member in members],
                is_isolated=all(member.exposure is not None for member in members),
            )
    for group, table in get_memberless_tables(host.census, host.group_configs).items():
        if is_valid_for_any(name, table.domains):
            yield CertificateUser(group=group, members=[], is_isolated=False)


def is_valid_for_any(name: str, domains: Collection[str]) -> bool:
    """Return whether a certificate covers one of the domains. `*` may use any wildcard."""
    if "*" in domains and name.startswith("*."):
        return True
    return any(documents.covers([name], domain) for domain in domains)
