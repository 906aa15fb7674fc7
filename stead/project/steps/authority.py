"""Configure a project's certificate authority (CA) and give the hosts access to its secrets.

All projects on a cluster of hosts share one reverse proxy. Its certificates and CA account are
secrets, each encrypted for its readers, which are the hosts that may decrypt it. The
certificates of isolated projects are not shared (see tls_keys.py).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import assert_never

from stead.hosts.authority_change import (
    UNTRUSTED_AUTHORITIES,
    AffectedNames,
    AuthorityAction,
    choose_action,
    find_affected_names,
)
from stead.hosts.certificates import (
    describe_authority,
    discard_secrets,
    get_directory,
    uses_authority,
)
from stead.hosts.confirmation import confirm_plan
from stead.hosts.operations import ChooseAuthority
from stead.hosts.ring import wait_for_replication
from stead.project.hosts import Hosts
from stead.project.steps import settings
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import say, warn
from steadlib.errors import ConflictError, UnavailableError
from steadlib.files import read_text
from steadlib.limits import TOML_MAX
from supervisor.certificates.core.documents import (
    ACCOUNT_SECRET,
    iter_certificate_names,
)
from supervisor.certificates.messages import (
    AuthorityRow,
    CertificateRow,
    ListCertificates,
    RenewCertificates,
)
from supervisor.model.messages.config import StoredSecret
from supervisor.model.messages.ring import ListMembers
from supervisor.model.reverse_proxy import PROXY_GROUP


def share_certificates(hosts: Hosts) -> None:
    """Give the project's hosts access to the reverse proxy's secrets.

    A project without domains does not use these secrets. Its hosts only get access if a host that
    can read them is leaving, because a reader can only be removed by another reader.
    """
    secrets = settings.list_shared_secrets(hosts.configured[0], PROXY_GROUP)
    if not hosts.project.domains and not any(
        secret.is_readable_by(host.member_id)
        for host in hosts.leaving
        for secret in secrets.values()
    ):
        return
    unreadable = {
        key: secret
        for key, secret in secrets.items()
        if not any(secret.is_readable_by(host.member_id) for host in hosts.connected)
    }
    if unreadable:
        additions = " ".join(f"--add {host.member_id}" for host in hosts.configured)
        command = f"sudo stead config secret-readers {PROXY_GROUP} {additions}"
        discard_unreadable(hosts, unreadable, share_command=command)
    settings.share_secrets(hosts, PROXY_GROUP)


def discard_unreadable(
    hosts: Hosts, unreadable: Mapping[str, StoredSecret], *, share_command: str
) -> None:
    """Remove the secrets that only lost hosts could read, so that they can be recreated.

    Raise ConflictError if a live host of another project could share them with `share_command`.
    """
    host = hosts.configured[0]
    confirm_plan(plan_discard(hosts, unreadable, share_command), yes=hosts.assume_yes)
    warn(
        f"no remaining host can read {', '.join(unreadable)}; these secrets are discarded, and new "
        "certificates will be issued"
    )
    discard_secrets(host, unreadable, host.list_secrets(PROXY_GROUP))
    wait_for_replication(host, hosts.connected)


def plan_discard(
    hosts: Hosts, unreadable: Mapping[str, StoredSecret], share_command: str
) -> list[str]:
    """Return a line to confirm for each unreachable reader that belongs to another project.

    Raise ConflictError if a reader is still alive.
    """
    project_member_ids = {member.member_id for member in hosts.project_record.hosts.values()}
    plan: list[str] = []
    for row in hosts.configured[0].send(ListMembers()).rows:
        if row.health == "departed" or not any(
            secret.is_readable_by(row.member) for secret in unreadable.values()
        ):
            continue
        if row.health == "alive":
            next_step = f"on {row.name}: {share_command}; then run the command again"
            raise ConflictError(
                "the certificates of these hosts",
                f"can be read only by {row.name}, which is not a host of this project and must "
                "share them first",
                next=next_step,
            )
        if row.member not in project_member_ids:
            plan.append(
                f"discard the certificates that only the unreachable host {row.name} can read"
            )
    return plan


def apply_setting(hosts: Hosts) -> None:
    """Apply the `certificates` setting. If the change fails, the hosts are left unchanged."""
    project = hosts.project
    trusted_cas = (
        read_text(hosts.project_dir / project.trusted_ca_file, limit=TOML_MAX)
        if project.trusted_ca_file
        else ""
    )
    if project.certificate_authority != "none":
        configure(hosts, trusted_cas)
    # The record stores the setting and the trusted certificates as one string, to detect changes.
    if hosts.project_record.certificates != project.certificate_authority + trusted_cas:
        hosts.update_record(certificates=project.certificate_authority + trusted_cas)


def configure(hosts: Hosts, trusted_cas: str) -> None:
    """Compare the configured CA with the one that the hosts use, and change it if necessary.

    `trusted_cas` holds additional certificates to trust when connecting to the CA, in PEM format.
    """
    project = hosts.project
    host = hosts.configured[0]
    listing = host.send(ListCertificates(group=PROXY_GROUP))
    secrets = host.list_secrets(PROXY_GROUP)
    current_authority = listing.authority or AuthorityRow(directory="", trust_anchor="")
    directory_url = get_directory(project.certificate_authority)
    stored_names = set(iter_certificate_names(secrets))
    rows = [row for row in listing.rows if row.name in stored_names]
    config = settings.read_applied_config(host, project.group)
    former_domains = config.get("web", {}).get("domains", ())
    affected = find_affected_names(rows, project.domains, former_domains)
    action = choose_action(
        affected,
        desired_setting=project.certificate_authority + trusted_cas,
        recorded=hosts.project_record.certificates,
        has_account=ACCOUNT_SECRET in secrets,
        is_configured=uses_authority(listing, project.certificate_authority, trusted_cas),
    )
    match action:
        case AuthorityAction.KEEP:
            pass
        case AuthorityAction.WARN:
            if current_authority.directory:
                warn(
                    f"these hosts share the certificate authority {current_authority.directory}, "
                    f"but {PROJECT_FILE} specifies {project.certificate_authority}"
                )
        case AuthorityAction.SET:
            # An empty list keeps the current readers.
            set_authority(
                hosts,
                trusted_cas,
                readers=[] if ACCOUNT_SECRET in secrets else hosts.list_member_ids(),
            )
        case AuthorityAction.REPLACE:
            confirm_for_other_services(hosts, affected)
            set_authority(hosts, trusted_cas, renew=affected.names)
        case AuthorityAction.RENEW:
            renew_outdated_certificates(
                hosts, [row for row in rows if row.name in affected.existing], directory_url
            )
        case _:
            assert_never(action)


def confirm_for_other_services(hosts: Hosts, affected: AffectedNames) -> None:
    """Ask for confirmation before replacing the certificates of other services.

    Raise ConflictError if browsers would not trust the new certificates.
    """
    if not affected.of_other_services:
        return
    authority = hosts.project.certificate_authority
    names = ", ".join(affected.of_other_services)
    if authority in UNTRUSTED_AUTHORITIES:
        command = f"sudo stead certificate authority {PROXY_GROUP} {authority} --agree-tos"
        raise ConflictError(
            f'certificates = "{authority}"',
            f"would also apply to {names} on the same hosts, and browsers do not trust such "
            "certificates",
            next=(
                "use separate hosts; or, to change the CA for all domains, run on "
                f"{hosts.configured[0].label}: {command}"
            ),
        )
    change = (
        f"change the certificate authority to {authority}, including for other services on "
        f"these hosts: {names}"
    )
    confirm_plan([change], yes=hosts.assume_yes)


def set_authority(
    hosts: Hosts, trusted_cas: str, *, readers: Sequence[str] = (), renew: Sequence[str] = ()
) -> None:
    project, host = hosts.project, hosts.configured[0]
    try:
        host.call(
            ChooseAuthority(PROXY_GROUP, project.certificate_authority, trusted_cas, readers, renew)
        )
    except UnavailableError as error:
        error.next = (
            f"check DNS, port 80 and the `certificates` setting in {PROJECT_FILE}; "
            f"then run {project.format_command('up')}"
        )
        raise
    wait_for_replication(host, hosts.connected)
    say(describe_authority(project.certificate_authority))


def renew_outdated_certificates(
    hosts: Hosts, rows: Sequence[CertificateRow], directory_url: str
) -> None:
    """Renew the certificates that are not known to come from the configured CA."""
    names = [row.name for row in rows if row.authority != directory_url]
    if not names:
        return
    say(f"renewing the certificates for {', '.join(names)}")
    hosts.configured[0].send(RenewCertificates(group=PROXY_GROUP, names=names))
    for row in hosts.configured[0].send(ListCertificates(group=PROXY_GROUP)).rows:
        if row.name in names and row.authority != directory_url:
            raise UnavailableError(
                f"certificate for {row.name}",
                f"has not been renewed yet: {row.state}",
                next=hosts.project.format_command("up"),
            )
