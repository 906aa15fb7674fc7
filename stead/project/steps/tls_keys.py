"""Restrict the certificates of an isolated project to the project's hosts."""

from __future__ import annotations

from collections.abc import Mapping

from stead.project import tls_key_rules
from stead.project.hosts import Host, Hosts
from stead.project.steps import authority, settings
from stead.project.steps.authority import PROXY_GROUP
from steadlib.cli.console import warn
from supervisor.cluster.certificates.core.documents import (
    iter_certificate_names,
    iter_restricted_names,
    secret_name,
)
from supervisor.model.messages.certificate import (
    CertificateHosts,
    CertificateUser,
    ChangeCertificateHosts,
    ListCertificates,
)
from supervisor.model.messages.config import StoredSecret


def apply_restrictions(hosts: Hosts) -> None:
    """Restrict the project's certificates if it is isolated, and share them if it is not.

    This runs before the application announces a new domain, so its first key is restricted too.
    """
    project, host = hosts.project, hosts.configured[0]
    secrets = host.list_secrets(PROXY_GROUP)
    restricted_names = set(iter_restricted_names(secrets))
    known_names = {*iter_certificate_names(secrets), *restricted_names}
    names = tls_key_rules.list_certificate_names(project.domains, known_names)
    if not hosts.is_isolated:
        names = [name for name in names if name in restricted_names]
    if not names:
        return
    listing = host.send(ChangeCertificateHosts(group=PROXY_GROUP, names=names))
    for row in listing.rows:
        if listing.older_hosts and not row.is_restricted:
            warn(
                f"the TLS key of {row.name} is shared with the hosts of other projects; next: "
                f"upgrade Stead on {', '.join(listing.older_hosts)}, and run "
                f"{project.format_command('up')}"
            )
        else:
            apply_restriction(hosts, row, secrets.get(secret_name(row.name)))


def apply_restriction(hosts: Hosts, row: CertificateHosts, stored: StoredSecret | None) -> None:
    project = hosts.project
    other_users = list_other_users(hosts, row)
    is_needed = row.name in project.domains or project.certificate_authority == "none"
    if other_users and not is_needed:
        return  # The wildcard belongs to another service, and the project has its own certificate.
    allowed = set(row.members) if row.is_restricted else None
    readers = None if stored is None else set(stored.members or ())
    # A leaving host serves requests until it is removed.
    serving_hosts = [
        *hosts.configured,
        *(host for host in hosts.leaving if host.member_id in (readers or ())),
    ]
    desired = tls_key_rules.choose_hosts(
        project_hosts={host.member_id for host in serving_hosts},
        is_isolated=hosts.is_isolated,
        other_users=other_users,
        allowed=allowed,
        readers=readers,
    )
    if desired is None and hosts.is_isolated:
        groups = ", ".join(user.group for user in other_users)
        warn(
            f"the TLS key of {row.name} is shared with the hosts of other projects, because "
            f"{groups} also uses it; next: to choose its hosts, run on a host: sudo stead "
            f"certificate hosts {PROXY_GROUP} '{row.name}' --for HOST,HOST"
        )
    if desired == allowed and (desired is None or readers in (None, desired)):
        return
    host = find_reader(hosts, stored)
    if host is None:
        assert stored is not None
        option = "--all" if desired is None else f"--for {','.join(sorted(desired))}"
        command = f"sudo stead certificate hosts {PROXY_GROUP} '{row.name}' {option}"
        authority.discard_unreadable(hosts, {stored.key: stored}, share_command=command)
        host = hosts.configured[0]
    change_hosts(hosts, host, row.name, desired or set())
    if desired is None:
        settings.share_secrets(hosts, PROXY_GROUP)


def revoke(hosts: Hosts, member_id: str) -> None:
    """Take the project's restricted certificates away from a former host of the project.

    These include certificates that are no longer in use, such as those of former domains.
    """
    first_host = hosts.configured[0]
    secrets = first_host.list_secrets(PROXY_GROUP)
    if not (restricted_names := set(iter_restricted_names(secrets))):
        return
    own_names = tls_key_rules.list_certificate_names(hosts.project.domains, restricted_names)
    certificates = first_host.send(ListCertificates(group=PROXY_GROUP)).rows
    unused_names = {row.name for row in certificates if row.in_use is False}
    names = sorted(restricted_names & {*own_names, *unused_names})
    if not names or not first_host.supports_isolation:
        return
    for row in first_host.send(ChangeCertificateHosts(group=PROXY_GROUP, names=names)).rows:
        # A group without members is stopped, and may have run on the host.
        is_needed = any(
            member_id in user.members or not user.members for user in list_other_users(hosts, row)
        )
        if member_id in row.members and not is_needed:
            remove_host(hosts, row, member_id, secrets)


def remove_host(
    hosts: Hosts, row: CertificateHosts, member_id: str, secrets: Mapping[str, StoredSecret]
) -> None:
    stored = secrets.get(secret_name(row.name))
    remaining = {
        member
        for member in row.members
        if member != member_id and (stored is None or stored.is_readable_by(member))
    }
    # Without a reader, only other projects' hosts or lost hosts have the certificate.
    if remaining and (host := find_reader(hosts, stored)) is not None:
        change_hosts(hosts, host, row.name, remaining)


def list_other_users(hosts: Hosts, row: CertificateHosts) -> list[CertificateUser]:
    return [user for user in row.users if user.group != hosts.project.group]


def find_reader(hosts: Hosts, stored: StoredSecret | None) -> Host | None:
    """Return a host that may change who can read a certificate."""
    readers = (
        host for host in hosts.connected if stored is None or stored.is_readable_by(host.member_id)
    )
    return next(readers, None)


def change_hosts(hosts: Hosts, host: Host, name: str, member_ids: set[str]) -> None:
    host.send(ChangeCertificateHosts(group=PROXY_GROUP, names=[name], hosts=sorted(member_ids)))
    settings.wait_for_replication(host, hosts.configured)
