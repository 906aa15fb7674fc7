"""Sign, record and collect the permits and approvals that a fleet needs in a locked ring.

In a locked ring, a host may run a group only with a *permit*, which an operator has signed. An
*intent* states what a signature allows, and an *approval* is a signed intent.

- Only a *pinned* host, whose member ID the declaration lists with its roles, gets permits here. A
  role that a host *claims* with `--role` gives none, because any host can claim any role.
- The permits travel in the fleet's document, so a host that is off collects them later.
- They are also recorded in the group's *permit table*, a ring document that lists the permitted
  hosts. Each new list of operators takes its permits from there, so they outlast their signer.
- The operator signs each *step*, the rollout that applies an edit to one group, in advance. The
  group's hosts can then carry it out on their own, or return to its *base*, the earlier state.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from hart.ident import Ident
from supervisor.api.host import Host
from supervisor.cluster.rollout.core import document
from supervisor.fleet.core.change import GroupStep
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.document import Content
from supervisor.fleet.core.owner_lookup import iter_documents
from supervisor.fleet.core.proxy_sharing import list_proxy_roles
from supervisor.fleet.core.release_choice import follows_channel
from supervisor.gossip.engine.core.record_exchange import has_left
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.record_types import departed_key
from supervisor.model.lock.scopes import PERMIT_PREFIX, get_declaration_key, get_key_group
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec, Strategy
from supervisor.ring.lock.core import progress
from supervisor.ring.lock.core.authority import list_recorded_groups, read_authority
from supervisor.ring.lock.core.progress import claim_key
from supervisor.ring.lock.core.proofs import Approval, Intent

HOSTS_PER_PERMIT: Final = 16  # Each host publishes its whole permit in a fact.


def list_entitled(host: Host, declaration: Declaration) -> dict[str, set[bytes]]:
    """Return the public keys of the pinned hosts by group. A claimed role does not count."""
    # The permit tables supply the keys of hosts that are missing from the list of members.
    keys = {
        member_id(key).hex(): key
        for group in list_recorded_groups(host.records)
        for key in read_authority(host.ring.lock.trust, host.records, group).hosts
    }
    for member in host.ring.members:
        if has_left(host.records.get(departed_key(member.id)), member.generation):
            keys.pop(member.id.hex(), None)
        else:
            keys[member.id.hex()] = member.announcement.public_key
    roles = {
        str(service.parse().service_group): set(service.roles)
        for service in declaration.services.values()
    }
    if proxy_roles := list_proxy_roles(declaration):
        roles.setdefault(PROXY_GROUP, proxy_roles)
    return {
        group: {
            keys[pinned.member_id]
            for pinned in declaration.hosts.values()
            if pinned.member_id in keys and not roles[group].isdisjoint(pinned.roles)
        }
        for group in roles
    }


def _iter_intents(
    host: Host, declaration: Declaration, former_groups: Mapping[str, str]
) -> Iterator[Intent]:
    """Yield the unsigned permits: for each group, its hosts in batches."""
    entitled = list_entitled(host, declaration)
    # A service that changes its group also needs a permit for the one that it is leaving.
    entitled |= {former: entitled[group] for group, former in former_groups.items()}
    for group, keys in sorted(entitled.items()):
        # A claim here is the text by which a permit names a host's public key.
        claims = tuple(sorted(map(claim_key, keys)))
        for start in range(0, len(claims), HOSTS_PER_PERMIT):
            yield Intent(PERMIT_PREFIX + group, allowed=claims[start : start + HOSTS_PER_PERMIT])


def sign(
    host: Host, declaration: Declaration, before: Content, former_groups: Mapping[str, str]
) -> tuple[Approval, ...]:
    """Return the permits for a declaration, which are the earlier ones if those still fit.

    `former_groups` has the group in which a service still runs, if the file has changed its group.
    """
    key = get_declaration_key(declaration.owner)
    if (signer := host.ring.prover.find_signer(key)) is None:
        raise host.ring.prover.build_denial(key)
    if are_current(host, declaration, before, former_groups):
        return before.permits
    return tuple(map(signer.approve, _iter_intents(host, declaration, former_groups)))


def are_current(
    host: Host, declaration: Declaration, before: Content, former_groups: Mapping[str, str]
) -> bool:
    """Return whether the earlier permits fit a declaration, and are still valid."""
    intents = list(_iter_intents(host, declaration, former_groups))
    valid = filter(host.ring.lock.trust.is_approved, before.permits)
    return intents == [permit.intent for permit in valid]


async def record(
    host: Host, declaration: Declaration, before: Declaration, others: Iterable[Declaration]
) -> None:
    """Store in the groups' tables who may run them, and whether they follow their channels."""
    entitled, formerly = list_entitled(host, declaration), list_entitled(host, before)
    for other in others:  # A host keeps its permit for the proxy that another owner needs.
        for group, keys in list_entitled(host, other).items():
            formerly.get(group, set()).difference_update(keys)
    # A group is delegated if its hosts may roll out its channel's releases without a signature.
    delegations = {}
    for service in declaration.services.values():
        spec = service.parse()
        if spec.policy.approve or (spec.strategy is Strategy.ROLLING and not spec.ident.is_full):
            delegations[str(spec.service_group)] = not spec.policy.approve
    for group in sorted({*entitled, *formerly}):
        stored = read_authority(host.ring.lock.trust, host.records, group)
        keys = entitled.get(group, set())
        changed = stored.change(
            add=sorted(keys),
            remove=formerly.get(group, set()) - keys,
            follows_channel=delegations.get(group),
        )
        if changed != stored:
            await host.ring.put(*changed.build_shard(host.records), expect=None)


def approve_step(
    host: Host, step: GroupStep, spec: ServiceSpec | None, earlier: Iterable[GroupStep]
) -> Approval:
    """Sign in advance the rollouts with which a group's hosts carry out a step, or undo it.

    Each write of the group's rollout document has a revision number, and an approval covers one
    range of a million of them. This one's range lies above the document's revision and the ranges
    of the `earlier` steps, so that its writes supersede theirs.
    """
    group = ServiceGroup.parse(step.group)
    key = document.key_of(group)
    if (signer := host.ring.prover.find_signer(key)) is None:
        raise host.ring.prover.build_denial(key)
    record, rollout = host.records.get(key), host.rollouts.get_rollout(group)
    revisions = [record.version.major if record is not None else 0]
    revisions += [
        other.approval.intent.revision
        for other in earlier
        if other.group == step.group and other.approval is not None
    ]
    # The signature names everything that the step, its return or the present rollout may select.
    states = [rollout.target, rollout.base] if rollout is not None else []
    versions = {step.config.version, step.base_config.version, *(item.config for item in states)}
    named = [Ident.parse(text) for text in (step.release, step.base_release) if text is not None]
    known = {*named, *(item.release for item in states if item.release is not None)}
    known.update(member.pkg for member in host.census.members(group))
    allowed = [f"config:{version}" for version in versions if version is not None]
    allowed += [f"{progress.RELEASE}{release}" for release in known if release.is_full]
    is_delegated = spec is not None and follows_channel(spec) and not spec.policy.approve
    # The release cannot be named if the group follows its channel, or if it is not known yet.
    if is_delegated or not named or not all(release.is_full for release in named):
        allowed.append(progress.ANY_RELEASE)  # Each host checks the release against its channel.
    releases = tuple(str(release) for release in named if release.is_full)
    revision = progress.get_next_range(max(revisions))
    return signer.approve(Intent(key, revision, tuple(sorted(allowed)), releases))


def is_approval_usable(host: Host, step: GroupStep) -> bool:
    """Return whether hosts may still begin a step, or the operator has to sign it again."""
    if not host.records.is_locked:
        return True
    if step.approval is None or not host.ring.lock.trust.is_approved(step.approval):
        return False
    # Once the document has reached the approval's range, another signed write has overtaken it.
    record = host.records.get(step.approval.intent.key)
    return record is None or record.version.major < step.approval.intent.revision


def collect(host: Host) -> None:
    """Store the permits that the declarations have for this host. Several may have the proxy's."""
    prover, trust = host.ring.prover, host.ring.lock.trust
    claim = claim_key(host.ring.identity.key.public_key)
    offered: dict[str, list[Approval]] = {}
    for content in (item.content for item in iter_documents(host.records)):
        for permit in content.permits:
            group = get_key_group(permit.intent.key)
            if claim in permit.intent.allowed:
                offered.setdefault(group, []).append(permit)
    collected = {}
    for group, permits in offered.items():
        stored = prover.permits.get(group)
        if permits == [stored]:
            continue  # This spares most passes the check of a signature.
        valid = list(filter(trust.is_approved, permits))
        if valid and stored not in valid:
            collected[group] = valid[-1]
    if collected:
        prover.store_permits({**prover.permits, **collected})
        host.ring.publish()
        host.sync.notify_services_soon()
