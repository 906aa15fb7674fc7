"""Restrict the certificates of an isolated project to the project's hosts."""

from __future__ import annotations

from collections.abc import Mapping

from stead.hosts.confirmation import confirm_plan
from stead.hosts.ring import wait_for_replication
from stead.plan import tls_key_rules
from stead.project.hosts import Host, Hosts
from stead.project.steps import authority, settings
from steadlib.cli.console import warn
from steadlib.errors import ConflictError
from supervisor.certificates.core.documents import (
    iter_certificate_names,
    iter_restricted_names,
    secret_name,
)
from supervisor.certificates.messages import (
    CertificateHosts,
    CertificateUser,
    ChangeCertificateHosts,
    ListCertificates,
)
from supervisor.model.messages.config import StoredSecret
from supervisor.model.messages.ring import ListMembers
from supervisor.model.reverse_proxy import PROXY_GROUP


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
        apply_restriction(hosts, row, secrets.get(secret_name(row.name)))


def apply_restriction(hosts: Hosts, row: CertificateHosts, stored: StoredSecret | None) -> None:
    project = hosts.project
    other_users = list_other_users(hosts, row)
    is_needed = row.name in project.domains or project.certificate_authority == "none"
    host = find_reader(hosts, stored)
    if (other_users or host is None) and not is_needed:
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
    if host is None:
        assert stored is not None
        # The current readers may still be serving the site.
        sharers = sorted({*(desired or ()), *(readers or ())})
        option = "--all" if desired is None else f"--for {','.join(sharers)}"
        command = f"sudo stead certificate hosts {PROXY_GROUP} '{row.name}' {option}"
        require_departed_readers(hosts, row.name, stored, command)
        authority.discard_unreadable(hosts, {stored.key: stored}, share_command=command)
        host = hosts.configured[0]
    elif allowed is not None and desired is not None:
        confirm_removed_hosts(hosts, row.name, allowed - desired)
    change_hosts(hosts, host, row.name, desired or set())
    if desired is None:
        settings.share_secrets(hosts, PROXY_GROUP)


def require_departed_readers(hosts: Hosts, name: str, stored: StoredSecret, command: str) -> None:
    """Raise ConflictError if an uploaded certificate, which no host can reissue, may come back."""
    host = hosts.configured[0]
    certificates = host.send(ListCertificates(group=PROXY_GROUP)).rows
    if not any(row.name == name and row.is_uploaded for row in certificates):
        return
    for row in host.send(ListMembers()).rows:
        if row.health != "departed" and stored.is_readable_by(row.member):
            raise ConflictError(
                f"the uploaded certificate for {name}",
                f"can be read by {row.name}, but not by a reachable host of this project",
                next=(
                    f"on {row.name}: {command}; or, if that host is permanently lost, on "
                    f"{host.label}: sudo stead ring depart {row.member}"
                ),
            )


def confirm_removed_hosts(hosts: Hosts, name: str, member_ids: set[str]) -> None:
    """Ask before taking a key away from hosts outside the project, which may be serving it."""
    outside_ids = member_ids - {member.member_id for member in hosts.project_record.hosts.values()}
    if not outside_ids:
        return
    plan = [
        f"{row.name} is not a host of this project: stop serving {name} over HTTPS there"
        for row in hosts.configured[0].send(ListMembers()).rows
        if row.member in outside_ids and row.health != "departed"
    ]
    confirm_plan(plan, yes=hosts.assume_yes)


def will_change(hosts: Hosts, source: Host) -> bool:
    """Return whether a change of the project's hosts or domains affects a restriction.

    The ring need not be formed yet. `source` is one of its members.
    """
    members, configured_ids = hosts.project_record.hosts, {host.id for host in hosts.configured}
    for host_id, member in members.items():
        is_leaving = host_id not in configured_ids and not member.departed
        if is_leaving and list_revocable(hosts, source, member.member_id):
            return True
    names = set(tls_key_rules.list_certificate_names(hosts.project.domains, ()))
    if not names or not hosts.is_isolated:
        return False
    config = settings.read_applied_config(source, hosts.project.group)
    has_new_domains = not names.issubset(config.get("web", {}).get("domains", ()))
    return has_new_domains or not configured_ids.issubset(members)


def revoke(hosts: Hosts, member_id: str) -> None:
    """Take the project's restricted certificates away from a former host of the project."""
    source = hosts.configured[0]
    for row in list_revocable(hosts, source, member_id):
        remove_host(hosts, row, member_id, source.list_secrets(PROXY_GROUP))


def list_revocable(hosts: Hosts, source: Host, member_id: str) -> list[CertificateHosts]:
    """Return the restrictions that list a former host, unless another service needs it there.

    These include certificates that are no longer in use, such as those of former domains.
    """
    if not (restricted_names := set(iter_restricted_names(source.list_secrets(PROXY_GROUP)))):
        return []
    own_names = tls_key_rules.list_certificate_names(hosts.project.domains, restricted_names)
    certificates = source.send(ListCertificates(group=PROXY_GROUP)).rows
    unused_names = {row.name for row in certificates if row.in_use is False}
    names = sorted(restricted_names & {*own_names, *unused_names})
    if not names:
        return []

    def is_needed(row: CertificateHosts) -> bool:
        # A group without members is stopped, and may have run on the host.
        return any(
            member_id in user.members or not user.members for user in list_other_users(hosts, row)
        )

    rows = source.send(ChangeCertificateHosts(group=PROXY_GROUP, names=names)).rows
    return [row for row in rows if member_id in row.members and not is_needed(row)]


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
    wait_for_replication(host, hosts.configured)
