"""Plan the changes to the certificate authority (CA) of a fleet's reverse proxy.

- A fleet with `domains` gets the CA in `certificates`, or else Let's Encrypt. If the file has never
  had that key, a CA that the ring already has stays. The same goes for `certificates-trust`.
- A new CA must issue the certificates that are in use before it replaces the present one.
- A certificate that is restricted to certain hosts, as that of a former project is, is also given
  to the other hosts of the proxy.
- Secrets of the proxy that only lost hosts could read are discarded, and are then created again.

These steps precede the revision. The hosts can therefore order certificates as soon as the domains
are routed, also if the command does not wait, and a CA that fails has changed nothing.

The account at the CA and the certificates are secrets of the proxy's group, and their *readers* are
the hosts that can decrypt them. A *contact* is the member that receives a request, and
`inputs.sockets` are the members that the command can reach without a token.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from stead.files.fleet_file import FleetFile
from stead.hosts.authority_change import UNTRUSTED_AUTHORITIES, find_affected_names
from stead.hosts.operations import ChooseAuthority
from stead.hosts.site_settings import DEFAULT_AUTHORITY, NO_AUTHORITY
from stead.plan.lines import PlanLine
from stead.plan.placement import list_pinned
from stead.plan.plan_steps import (
    CertificateStep,
    DiscardCertificates,
    SetCertificateAuthority,
    ShareCertificate,
)
from stead.plan.secrets.inputs import Inputs, list_access
from steadlib.listing import summarize_names
from supervisor.certificates.core.documents import (
    ACCOUNT_SECRET,
    DNS_SECRET,
    INTERNAL_CA,
    covers,
    iter_restricted_names,
    secret_name,
)
from supervisor.certificates.messages import (
    CertificateList,
    ChangeCertificateHosts,
)
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.secrets.restrictions import is_certificate_secret


def needs_certificates(fleet: FleetFile) -> bool:
    return bool(fleet.domains) and fleet.certificates != NO_AUTHORITY


def plan_certificates(inputs: Inputs, listing: CertificateList) -> Iterator[CertificateStep]:
    """Plan the discards, the new readers and any new CA. `listing` has the present ones."""
    if not needs_certificates(inputs.fleet):
        yield from _plan_sharings(inputs)
        return
    if lost_keys := _list_lost_keys(inputs):
        names = summarize_names(lost_keys)
        reason = f"no remaining host can read {names}; new ones will be issued"
        yield DiscardCertificates(
            lines=(PlanLine("discard", "certificates", reason, is_removal=True),),
            lost_keys=lost_keys,
            stored_keys=tuple(inputs.state.get_group(PROXY_GROUP).secrets),
        )
    yield from _plan_sharings(inputs)
    yield from _plan_authority(inputs, listing, lost_keys)


def _plan_authority(
    inputs: Inputs, listing: CertificateList, lost_keys: tuple[str, ...]
) -> Iterator[SetCertificateAuthority]:
    # This import is slow, and most fleets without domains never need it.
    from stead.hosts.certificates import describe_authority

    fleet, state = inputs.fleet, inputs.state
    secrets = state.get_group(PROXY_GROUP).secrets
    authority = fleet.certificates or DEFAULT_AUTHORITY
    # The ring's account at its CA is a secret. It counts as absent if it, or the secret with the
    # DNS provider's settings, is lost.
    account = secrets.get(ACCOUNT_SECRET) if listing.authority else None
    if {ACCOUNT_SECRET, DNS_SECRET}.intersection(lost_keys):
        account = None
    if account and listing.authority:
        if not (fleet.certificates or state.fleet.declaration.certificates):
            authority = listing.authority.directory
        if _is_in_force(listing, authority, inputs):
            return
    access = list_access(inputs)[PROXY_GROUP]
    readers = access.list_first_readers()
    if not readers and account is None:
        return  # No host of the proxy is in the ring yet.
    rows = list(listing.rows) if account is not None else []
    affected = find_affected_names(rows, fleet.domains, _list_former_domains(inputs))
    renewed = (*affected.existing, *affected.of_other_services)
    reason = describe_authority(authority)
    if renewed:
        reason += f"; it first issues those of {summarize_names(renewed)}"
    # Hosts accept a new account only from a reader of the present one.
    contact = inputs.choose_contact(account.readers if account else access.hosts)
    # The operator must confirm a CA that browsers do not trust, or one that affects the domains of
    # services outside the file.
    is_risky = authority in UNTRUSTED_AUTHORITIES or bool(affected.of_other_services)
    action = "change" if account else "add"
    line = PlanLine(action, "certificate authority", reason, is_removal=bool(renewed) and is_risky)
    yield SetCertificateAuthority(
        lines=(line,),
        choice=ChooseAuthority(
            PROXY_GROUP,
            authority,
            fleet.trusted_cas,
            readers=() if account else state.to_recipients(readers),
            renew=renewed,
        ),
        # Without that member's control socket, the responding host gets the request.
        member_id=contact if contact in inputs.sockets else state.facts.member_id,
    )


def _is_in_force(listing: CertificateList, authority: str, inputs: Inputs) -> bool:
    """Return whether the hosts use a CA, and verify its server as the file says."""
    from stead.hosts.certificates import uses_authority

    assert listing.authority
    trusted_cas = inputs.fleet.trusted_cas
    is_withdrawn = bool(inputs.state.fleet.declaration.trust_hash) and not trusted_cas
    if is_withdrawn and listing.authority.trust_anchor and authority != INTERNAL_CA:
        return False
    return uses_authority(listing, authority, trusted_cas)


def _plan_sharings(inputs: Inputs) -> Iterator[ShareCertificate]:
    """Yield the proxy's hosts that must be added to each restricted certificate."""
    fleet, state = inputs.fleet, inputs.state
    secrets = state.get_group(PROXY_GROUP).secrets
    for name in sorted(iter_restricted_names(secrets)):
        secret = secrets.get(secret_name(name))
        if secret is None or not any(covers([name], domain) for domain in fleet.domains):
            continue
        wanted = list_pinned(inputs.declaration, fleet.reader_roles[PROXY_GROUP])
        added = wanted.intersection(state.members).difference(secret.readers)
        if added and (contact := inputs.choose_contact(secret.readers)):
            kept = set(secret.readers).difference(state.fleet.declaration.former_hosts)
            hosts = state.name_members(added)
            subject = f"readers of the certificate for {name}"
            yield ShareCertificate(
                lines=(PlanLine("add", subject, "they serve it", hosts),),
                request=ChangeCertificateHosts(
                    group=PROXY_GROUP, names=[name], hosts=sorted(kept | added)
                ),
                member_id=contact,
            )


def _list_lost_keys(inputs: Inputs) -> tuple[str, ...]:
    """Return the proxy's secrets none of whose readers is reachable or still in the file."""
    state, fleet = inputs.state, inputs.fleet
    if any(role in fleet.aws_roles for role in fleet.reader_roles[PROXY_GROUP]):
        return ()  # A new instance may restore them from a snapshot, or with its role's key.
    listed = list_pinned(inputs.declaration)

    def has_reader(readers: Iterable[str]) -> bool:
        return any(reader in listed or state.is_reachable(reader) for reader in readers)

    return tuple(
        key
        for key, secret in sorted(state.get_group(PROXY_GROUP).secrets.items())
        if is_certificate_secret(key) and not has_reader(secret.readers)
    )


def _list_former_domains(inputs: Inputs) -> list[str]:
    sites = inputs.state.fleet.declaration.sites.values()
    return [domain for site in sites for domain in site.domains]
