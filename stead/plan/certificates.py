"""Plan the changes to the certificate authority (CA) of a fleet's reverse proxy.

- A fleet with `domains` gets the CA in `certificates`, or else Let's Encrypt. If the file has never
  had that key, a CA that the ring already has stays. The same goes for `certificates-trust`.
- The first CA is set at once. A later one is only *staged*: it issues the certificates that are in
  use, and the declaration names it. The hosts switch to it once the change is complete.
- All owners share the CA. A project changes it only if its own setting has changed, so that two
  projects never switch it back and forth, and never to one that browsers would reject for others.
- A certificate that is restricted to certain hosts, as that of a former project is, is also given
  to the other hosts of the fleet file's proxy. project_tls_keys.py plans a project's certificates.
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
from stead.plan.files_from_backup import plan_restorations
from stead.plan.lines import PlanLine
from stead.plan.placement import list_pinned
from stead.plan.plan_steps import (
    CertificateStep,
    DiscardCertificates,
    SetCertificateAuthority,
    ShareCertificate,
    StageCertificateAuthority,
)
from stead.plan.secrets.inputs import Inputs, list_access
from steadlib.errors import ConflictError
from steadlib.listing import summarize_names
from supervisor.certificates.core.documents import (
    ACCOUNT_SECRET,
    DNS_SECRET,
    INTERNAL_CA,
    covers,
    find_staged_version,
    identify_authority,
    iter_restricted_names,
    name_staged_secret,
    secret_name,
)
from supervisor.certificates.messages import (
    CertificateList,
    ChangeCertificateHosts,
)
from supervisor.fleet.core.declaration import StagedAuthority
from supervisor.fleet.core.document import FORMAT
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.messages import build_format_error
from supervisor.fleet.planning_messages import SecretFacts
from supervisor.model.groups.config import hash_text
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.secrets.restrictions import is_certificate_secret


def needs_certificates(fleet: FleetFile) -> bool:
    return bool(fleet.domains) and fleet.certificates != NO_AUTHORITY


def plan_certificates(inputs: Inputs, listing: CertificateList) -> Iterator[CertificateStep]:
    """Plan the discards, the new readers and any new CA. `listing` has the present ones."""
    if not needs_certificates(inputs.fleet):
        yield from _plan_sharings(inputs)
        return
    if lost_keys := list_lost_keys(inputs):
        names = summarize_names(lost_keys)
        reason = f"no remaining host can read {names}; new certificates will be issued"
        is_removal = inputs.fleet.owner == FLEET_FILE or _has_other_readers(inputs, lost_keys)
        yield DiscardCertificates(
            lines=(PlanLine("discard", "certificates", reason, is_removal=is_removal),),
            lost_keys=lost_keys,
            stored_keys=tuple(inputs.state.get_group(PROXY_GROUP).secrets),
        )
    yield from _plan_sharings(inputs)
    staged = inputs.declaration.staged_authority
    if (account := _find_account(inputs, listing)) is None:
        yield from _plan_first_authority(inputs)
    elif staged is not None and staged != inputs.state.fleet.declaration.staged_authority:
        yield _plan_staging(inputs, listing, account, staged)


def choose_staged_authority(inputs: Inputs, listing: CertificateList) -> StagedAuthority | None:
    """Return the CA that the declaration names as the successor of the present one, if any."""
    fleet, state, present = inputs.fleet, inputs.state, listing.authority
    if not needs_certificates(fleet) or not present or _find_account(inputs, listing) is None:
        return None
    # A backup is about to restore the certificates, and with them their CA.
    if any(step.documents for step in plan_restorations(inputs)):
        return None
    old, secrets = state.fleet.declaration, state.get_group(PROXY_GROUP).secrets
    present_id = identify_authority(present.directory, present.trust_anchor)
    # An earlier apply may have staged a CA to which the hosts have not switched yet.
    staged = old.staged_authority
    pending = staged if staged is not None and staged.replaces == present_id else None
    name = fleet.certificates or DEFAULT_AUTHORITY
    # A pending switch has changed `old.certificates`, but not the CA.
    is_present_declared = pending.replaces_declared if pending else bool(old.certificates)
    trust_hash = hash_text(fleet.trusted_cas) if fleet.trusted_cas else ""
    if fleet.owner != FLEET_FILE and pending is None:
        if _keeps_shared_authority(inputs, listing, trust_hash):
            return None
    elif not (fleet.certificates or is_present_declared):
        # No file has named the present CA, so it stays. `directory` is its ACME URL.
        name = present.directory
    if pending is not None and (name, trust_hash) == (pending.name, old.trust_hash):
        if name_staged_secret(pending.version) in secrets:
            return pending  # CAs limit how often they issue the same certificate.
    elif _is_in_force(listing, name, inputs):
        return None
    if state.fleet.format < FORMAT:
        raise build_format_error("the supervisor")
    # The version names the secret with the staged account, and must never have been used.
    versions = [*map(find_staged_version, secrets), staged.version if staged is not None else 0]
    version = max(round(state.facts.now * 1000), max(versions) + 1)
    return StagedAuthority(
        version=version, name=name, replaces=present_id, replaces_declared=is_present_declared
    )


def _keeps_shared_authority(inputs: Inputs, listing: CertificateList, trust_hash: str) -> bool:
    """Return whether a project's setting is unchanged, or the project is new to a CA in use."""
    fleet, old = inputs.fleet, inputs.state.fleet.declaration
    if _list_former_domains(inputs):
        return (fleet.certificates, trust_hash) == (old.certificates, old.trust_hash)
    return bool(find_affected_names(listing.rows, fleet.domains, ()).of_other_services)


def _has_other_readers(inputs: Inputs, keys: Iterable[str]) -> bool:
    """Return whether a member that the project has not given up can read one of the secrets."""
    state, secrets = inputs.state, inputs.state.get_group(PROXY_GROUP).secrets
    own_hosts = state.fleet.declaration.list_member_ids().union(inputs.declaration.former_hosts)
    others = state.members.keys() - own_hosts
    return any(not others.isdisjoint(secrets[key].readers) for key in keys)


def _find_account(inputs: Inputs, listing: CertificateList) -> SecretFacts | None:
    """Return the ring's account at its CA, unless it or the DNS provider's settings are lost."""
    if not listing.authority or {ACCOUNT_SECRET, DNS_SECRET}.intersection(list_lost_keys(inputs)):
        return None
    return inputs.state.get_group(PROXY_GROUP).secrets.get(ACCOUNT_SECRET)


def _plan_first_authority(inputs: Inputs) -> Iterator[SetCertificateAuthority]:
    # This import is slow, and most fleets without domains never need it.
    from stead.hosts.certificates import describe_authority

    fleet, access = inputs.fleet, list_access(inputs)[PROXY_GROUP]
    if not (readers := access.list_first_readers()):
        return  # No host of the proxy is in the ring yet.
    name, recipients = fleet.certificates or DEFAULT_AUTHORITY, inputs.state.to_recipients(readers)
    yield SetCertificateAuthority(
        lines=(PlanLine("add", "certificate authority", describe_authority(name)),),
        choice=ChooseAuthority(PROXY_GROUP, name, fleet.trusted_cas, recipients, renew=()),
        member_id=_choose_recipient(inputs, access.hosts),
    )


def _plan_staging(
    inputs: Inputs, listing: CertificateList, account: SecretFacts, staged: StagedAuthority
) -> StageCertificateAuthority:
    from stead.hosts.certificates import describe_authority

    fleet, state = inputs.fleet, inputs.state
    affected = find_affected_names(listing.rows, fleet.domains, _list_former_domains(inputs))
    renewed = (*affected.existing, *affected.of_other_services)
    reason = describe_authority(staged.name)
    if renewed:
        reason += f"; it first issues those of {summarize_names(renewed)}"
    if others := summarize_names(affected.of_other_services):
        if fleet.owner != FLEET_FILE and staged.name in UNTRUSTED_AUTHORITIES:
            command = f"sudo stead certificate authority {PROXY_GROUP} {staged.name} --agree-tos"
            raise ConflictError(
                f'certificates = "{staged.name}"',
                f"would also apply to {others} on the same hosts, and browsers do not trust such "
                "certificates",
                next=f"use separate hosts; or, to change the CA for all, run on a host: {command}",
            )
        reason += f", including for other services on these hosts: {others}"
    # The operator must confirm a CA that browsers do not trust, or one that affects the domains of
    # services outside the file.
    is_risky = staged.name in UNTRUSTED_AUTHORITIES or bool(affected.of_other_services)
    line = PlanLine(
        "change", "certificate authority", reason, is_removal=bool(renewed) and is_risky
    )
    # The proxy's new hosts may be the only ones that are left for the switch.
    wanted = list_access(inputs)[PROXY_GROUP].list_first_readers()
    readers: list[str] = []  # Those of the present account.
    if not wanted.issubset(account.readers):
        readers = state.to_recipients(wanted.union(state.members.keys() & account.readers))
    return StageCertificateAuthority(
        lines=(line,),
        choice=ChooseAuthority(
            PROXY_GROUP, staged.name, fleet.trusted_cas, readers, renewed, staged.version
        ),
        # Hosts accept a new account only from a reader of the present one.
        member_id=_choose_recipient(inputs, account.readers),
    )


def _choose_recipient(inputs: Inputs, member_ids: Iterable[str]) -> str:
    """Return one of the members if the command has its socket, or else the responding host."""
    contact = inputs.choose_contact(member_ids)
    return contact if contact in inputs.sockets else inputs.state.facts.member_id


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
    if fleet.owner != FLEET_FILE:
        return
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


def list_lost_keys(inputs: Inputs) -> tuple[str, ...]:
    """Return the proxy's secrets none of whose readers is reachable or still in the file."""
    state, fleet = inputs.state, inputs.fleet
    if not needs_certificates(fleet):
        return ()
    has_other_instances = any(item.list_aws_roles() for item in state.fleet.other_declarations)
    if has_other_instances or any(role in fleet.aws_roles for role in fleet.proxy_roles):
        return ()  # A new instance may restore them from a snapshot, or with its role's key.
    listed = list_pinned(inputs.declaration) | state.list_foreign_hosts()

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
