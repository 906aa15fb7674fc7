"""Restrict the certificates of an isolated project to its hosts, and share those of any other.

A restriction precedes the revision, so that the first key of a new domain is restricted too. A host
that leaves the project serves until the change is complete, and loses the key only afterwards.

A certificate's *readers* can decrypt it, and only a reader can change them. Its restriction is a
secret without a value, whose readers are the *allowed* hosts. tls_key_rules.py chooses those.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec import Struct

from stead.hosts.site_settings import NO_AUTHORITY
from stead.plan import tls_key_rules
from stead.plan.lines import PlanLine
from stead.plan.placement import list_pinned
from stead.plan.plan_steps import ShareCertificate
from stead.plan.secrets.inputs import Inputs
from steadlib.errors import ConflictError
from steadlib.listing import summarize_names
from supervisor.certificates.core.documents import (
    covers,
    iter_certificate_names,
    iter_restricted_names,
    secret_name,
)
from supervisor.certificates.messages import CertificateUser, ChangeCertificateHosts
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.secrets.restrictions import get_restriction_name


class KeyPlan(Struct, frozen=True, kw_only=True):
    """The steps before the revision, and those after its success."""

    first_steps: tuple[ShareCertificate, ...] = ()
    last_steps: tuple[ShareCertificate, ...] = ()
    notes: tuple[str, ...] = ()


class Certificate(Struct, frozen=True, kw_only=True):
    """Who has a certificate. `allowed` is None if it is shared, and `readers` if it is unissued."""

    name: str
    allowed: set[str] | None
    readers: set[str] | None
    other_users: list[CertificateUser]


def plan_tls_keys(inputs: Inputs, discarded: Collection[str]) -> KeyPlan:
    """Plan a project's certificates. An earlier step deletes the `discarded` secrets."""
    if inputs.fleet.owner == FLEET_FILE:
        return KeyPlan()
    stored = inputs.state.get_group(PROXY_GROUP).secrets
    readers = {key: set(item.readers) for key, item in stored.items() if key not in discarded}
    restricted = set(iter_restricted_names(readers))
    known = restricted.union(iter_certificate_names(readers))
    own_names = set(tls_key_rules.list_certificate_names(inputs.fleet.domains, known))
    if inputs.fleet.certificates == NO_AUTHORITY:
        own_names &= known  # Only an uploaded certificate has a key.
    parts = []
    for name in sorted(own_names | restricted):
        key = secret_name(name)
        certificate = Certificate(
            name=name,
            allowed=readers.get(get_restriction_name(key)),
            readers=readers.get(key),
            other_users=list(_iter_other_users(inputs, name)),
        )
        plan = _plan_used if name in own_names else _plan_unused
        parts.append(plan(inputs, certificate))
    return KeyPlan(
        first_steps=tuple(step for part in parts for step in part.first_steps),
        last_steps=tuple(step for part in parts for step in part.last_steps),
        notes=tuple(note for part in parts for note in part.notes),
    )


def _iter_other_users(inputs: Inputs, name: str) -> Iterator[CertificateUser]:
    fleet = inputs.state.fleet
    isolated = {item.owner for item in fleet.other_declarations if item.protection.isolate}
    for claim in fleet.claims:
        domains = {route.partition("/")[0] for route in claim.routes}
        may_use_wildcard = "*" in domains and name.startswith("*.")
        is_user = may_use_wildcard or any(covers([name], domain) for domain in domains)
        if is_user and claim.owner != inputs.fleet.owner:
            yield CertificateUser(
                group=claim.service,
                members=sorted(claim.hosts),
                is_isolated=claim.owner in isolated,
            )


def _plan_used(inputs: Inputs, certificate: Certificate) -> KeyPlan:
    """Plan a certificate that is valid for one of the project's domains."""
    name, allowed, readers = certificate.name, certificate.allowed, certificate.readers
    is_needed = name in inputs.fleet.domains or inputs.fleet.certificates == NO_AUTHORITY
    if not is_needed and (certificate.other_users or _find_reader(inputs, readers) is None):
        return KeyPlan()  # This wildcard belongs to another service.
    is_isolated = inputs.declaration.protection.isolate
    own_hosts = list_pinned(inputs.declaration) & inputs.state.members.keys()
    wanted = tls_key_rules.choose_hosts(
        project_hosts=own_hosts,
        is_isolated=is_isolated,
        other_users=certificate.other_users,
        allowed=allowed,
        readers=readers,
    )
    if wanted is None and allowed is None:
        return KeyPlan(notes=(_describe_sharing(certificate),) if is_isolated else ())
    if wanted is None:
        line = PlanLine("share", f"the certificate for {name}", "the project is not isolated")
        return KeyPlan(first_steps=(_build_step(inputs, certificate, line, set()),))
    # The hosts that may still serve the site keep the key until the change is complete.
    present = allowed if allowed is not None else _list_earlier_hosts(inputs)
    if readers is not None:
        present = present & readers
    interim = wanted.union(filter(inputs.state.is_reachable, present))
    first_steps = []
    if interim != allowed or readers not in (None, interim):
        hosts = inputs.state.name_members(interim)
        line = PlanLine("keep", f"the certificate for {name}", "other hosts get no key", hosts)
        first_steps.append(_build_step(inputs, certificate, line, interim))
    last_steps = _plan_removal(inputs, name, interim, wanted)
    return KeyPlan(first_steps=tuple(first_steps), last_steps=last_steps)


def _plan_unused(inputs: Inputs, certificate: Certificate) -> KeyPlan:
    """Take a restricted certificate that no service uses away from the hosts that leave."""
    if certificate.other_users or certificate.allowed is None or certificate.readers is None:
        return KeyPlan()
    holders = certificate.allowed & certificate.readers
    leaving = _list_earlier_hosts(inputs) - list_pinned(inputs.declaration)
    return KeyPlan(last_steps=_plan_removal(inputs, certificate.name, holders, holders - leaving))


def _plan_removal(
    inputs: Inputs, name: str, holders: set[str], staying: set[str]
) -> tuple[ShareCertificate, ...]:
    removed, reader = holders - staying, _find_reader(inputs, staying)
    if not removed or reader is None:
        return ()
    line = PlanLine(
        "remove",
        f"the certificate for {name}",
        "only the project's hosts need its key",
        inputs.state.name_members(removed),
        # An operator has added any other host, which may be serving the site.
        is_removal=not removed.issubset(_list_earlier_hosts(inputs)),
    )
    request = ChangeCertificateHosts(group=PROXY_GROUP, names=[name], hosts=sorted(staying))
    return (ShareCertificate(lines=(line,), request=request, member_id=reader),)


def _list_earlier_hosts(inputs: Inputs) -> set[str]:
    declaration = inputs.state.fleet.declaration
    return declaration.list_member_ids().union(declaration.former_hosts)


def _find_reader(inputs: Inputs, readers: Collection[str] | None) -> str | None:
    """Return a host through which this command can change the readers."""
    if readers is None:
        return inputs.state.facts.member_id
    contact = inputs.choose_contact(readers)
    return contact if contact in inputs.sockets or inputs.state.facts.is_locked else None


def _build_step(
    inputs: Inputs, certificate: Certificate, line: PlanLine, hosts: set[str]
) -> ShareCertificate:
    """Return the step that restricts a certificate to `hosts`, or shares it if there are none."""
    name, readers = certificate.name, certificate.readers or set()
    if (reader := _find_reader(inputs, certificate.readers)) is None:
        names = summarize_names(inputs.state.name_members(readers))
        option = f"--for {','.join(sorted(hosts | readers))}" if hosts else "--all"
        raise ConflictError(
            f"the certificate for {name}",
            f"can be read by {names}, but not by a reachable host of this project",
            next=f"on such a host: sudo stead certificate hosts {PROXY_GROUP} '{name}' {option}",
        )
    request = ChangeCertificateHosts(group=PROXY_GROUP, names=[name], hosts=sorted(hosts))
    return ShareCertificate(lines=(line,), request=request, member_id=reader)


def _describe_sharing(certificate: Certificate) -> str:
    users = summarize_names([user.group for user in certificate.other_users])
    return (
        f"the TLS key of {certificate.name} is shared with the hosts of other projects, because "
        f"{users} also uses it; next: to choose its hosts, run on a host: sudo stead "
        f"certificate hosts {PROXY_GROUP} '{certificate.name}' --for HOST,HOST"
    )
