"""Work out all that a new operator list stores and takes away, without publishing anything."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from msgspec import Struct, field

from steadlib.errors import ConflictError
from steadlib.listing import summarize_names
from supervisor.api.host import Host
from supervisor.api.permits import list_terminated_keys
from supervisor.base import clock
from supervisor.gossip.concurrency import tables
from supervisor.gossip.concurrency.tables import identify_revocation
from supervisor.gossip.concurrency.writes import draft_write
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.messages import Record
from supervisor.gossip.records.records import NO_REVISION
from supervisor.model.lock.operator_list import Operator, OperatorList, matches_any
from supervisor.model.lock.operators_file import CLOSED_GROUPS_KEYWORD, OPEN_GROUPS_KEYWORD
from supervisor.model.lock.scopes import get_key_group
from supervisor.model.secrets import sealed
from supervisor.ring import permit_secret
from supervisor.ring.admission.admission import read_join_document
from supervisor.ring.admission.core import tokens
from supervisor.ring.lock.core import handover, list_documents, progress, replacement_hosts
from supervisor.ring.lock.core.authority import Authority, read_authority
from supervisor.ring.lock.core.trust import PERMIT_SECRET
from supervisor.ring.remote_commands import operators


class Proposal(Struct):
    """The effects of a list. Its `pages` approve the `documents`, which are published after it.

    `replaced` holds the version of each document on which the new one is based.
    """

    wanted: OperatorList
    pages: list[bytes] = field(default_factory=list)
    documents: list[Record] = field(default_factory=list)
    replaced: dict[str, Record | None] = field(default_factory=dict)
    ended_tokens: list[IssuedToken] = field(default_factory=list)
    removals: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def add_document(self, host: Host, key: str, body: bytes) -> None:
        records, author = host.records, host.ring.identity.key
        self.replaced[key] = current = records.get(key)
        revision = None
        if records.is_locked and progress.find_rule(key) is not None:
            revision = progress.get_next_range(current.version.major if current else NO_REVISION)
        self.documents += draft_write(records, author, key, body, expect=None, revision=revision)


def build_proposal(host: Host, wanted: OperatorList) -> Proposal:
    """Return the effects of a list whose open groups are final, or raise ConflictError."""
    lock, proposal = host.ring.lock, Proposal(wanted)
    proposal.removals += _describe_removed_operators(lock.operators, wanted)
    _revoke_tokens(host, proposal)
    _describe_closed_groups(host, proposal)
    _prepare_secrets(host, proposal)
    _check_admission(host, proposal)
    authorities = _store_authorities(host, proposal)
    carried = handover.list_carried(lock.trust, host.records, authorities)
    carried |= handover.list_new_digests(proposal.documents)
    inherited = lock.read_inherited() - handover.list_recorded_digests(authorities.values())
    proposal.pages = list_documents.build_pages(carried, inherited)
    return proposal


def require_proposed(host: Host, proposal: Proposal, signed: OperatorList) -> None:
    """Raise ConflictError if a list takes away more than was proposed."""
    proposed, previous = proposal.wanted, _find_previous_operators(host)
    ended = {token for token in list_tokens(host) if is_token_ended(token, previous, signed)}
    if not ended <= set(proposal.ended_tokens) or not set(proposed.open_groups) <= set(
        signed.open_groups
    ):
        raise ConflictError(
            "the operator list",
            "would end tokens or close groups that the command has not shown",
            next="run the command with this host's version of Stead",
            stale=proposed.operators
            == signed.operators,  # A token may have been created meanwhile.
        )


def _describe_removed_operators(current: OperatorList, wanted: OperatorList) -> Iterator[str]:
    for operator in current.operators if current.is_locked else ():
        successor = wanted.find_operator(operator.key)
        if successor is None:
            yield f"remove the operator {operator.description}"
        elif (successor.role, successor.groups) != (operator.role, operator.groups):
            groups = ",".join(successor.groups)
            yield f"change the operator {operator.description} to {successor.role} for {groups}"


def _find_previous_operators(host: Host) -> OperatorList:
    """Return the list that is being replaced, which is not the pin of a recovery from lost keys."""
    current = host.ring.lock.operators
    stored = list_documents.read_stored_lists(host.records) if current.is_pin else []
    return max(stored, key=lambda entry: entry.generation, default=current)


def _revoke_tokens(host: Host, proposal: Proposal) -> None:
    previous, wanted = _find_previous_operators(host), proposal.wanted
    valid = list(list_tokens(host))
    if ended := [token for token in valid if is_token_ended(token, previous, wanted)]:
        proposal.ended_tokens = ended
        proposal.removals += [f"revoke the {token.description}" for token in ended]
        rows = {token.revocation_id: b"" for token in ended}
        proposal.add_document(host, *tables.add_rows(host.records, tables.REVOKED_KEY, rows))
    # Any member can rewrite the issuer of a join token, which has no user, when it records a use.
    remaining = (token for token in valid if token not in ended)
    unsigned = [token.description for token in remaining if not (token.issuer and token.user)]
    if unsigned and any(wanted.find_operator(entry.key) is None for entry in previous.operators):
        proposal.warnings.append(
            f"it is not certain who created the {', '.join(unsigned)}; next: if a removed "
            "operator has one, run stead sup token revoke ID or stead ring token revoke ID"
        )


def _describe_closed_groups(host: Host, proposal: Proposal) -> None:
    ring, open_groups = host.ring, proposal.wanted.open_groups
    closed = [name for name in ring.lock.operators.open_groups if name not in open_groups]
    proposal.removals += [f"close {name} to the hosts that do not run it now" for name in closed]
    absent = ring.absent_members.by_id.values()
    unseen = sorted(row.name for row in absent if not host.records.facts_of(row.id))
    if unseen and (closed or not ring.lock.is_locked or ring.lock.needs_migration):
        proposal.warnings.append(
            f"the services of {summarize_names(unseen)} are unknown after a long absence; next: "
            "if such a host returns, stead ring operators shows the permits that it lacks"
        )


def _prepare_secrets(host: Host, proposal: Proposal) -> None:
    """Prepare the secrets that new hosts need once a group is no longer open."""
    ring, open_groups = host.ring, proposal.wanted.open_groups
    secrets, unreadable = ({}, []) if ring.lock.is_locked else permit_secret.add_verifiers(ring)
    proposal.warnings += [
        f"an older version of Stead has stored secrets of {group}, which hosts cannot pass on to "
        "new hosts in a locked ring; next: store them again with "
        f"stead config apply --secret {group} KEY"
        for group in unreadable
    ]
    for group in sorted(set(map(get_key_group, host.records.keys("group/")))):
        is_closing = ring.lock.trust.is_open(group) and not matches_any(group, open_groups)
        needs_secret = is_closing and permit_secret.has_rules(ring, group)
        if needs_secret and (secret := permit_secret.build_permit_secret(ring, group)):
            secrets[sealed.record_key(group, PERMIT_SECRET)] = secret
    for key, secret in secrets.items():
        proposal.add_document(host, key, secret.encode_body())


def _check_admission(host: Host, proposal: Proposal) -> None:
    """Raise ConflictError if the list removes the only way for new hosts to join a group."""
    lock, wanted = host.ring.lock, proposal.wanted
    # Before the first list, the other hosts may have pins that open groups.
    is_first = not lock.is_locked or lock.operators.generation == 0
    scaled = replacement_hosts.list_scaled_hosts(
        host.records, lambda key, group: is_first or lock.membership.may_run(key, group)
    )
    for group, hosts in sorted(scaled.items()):
        has_rules = permit_secret.has_rules(host.ring, group)
        has_secret = has_rules or PERMIT_SECRET in sealed.list_secret_names(host.records, group)
        if matches_any(group, wanted.open_groups) or (
            has_secret and replacement_hosts.can_obtain_secret(hosts, has_rules=has_rules)
        ):
            continue
        names = permit_secret.name_hosts(host.ring, hosts)
        use_rules = f"run stead config secret-readers {group} --rules FILE"
        remedy = "start its hosts with --aws-identity" if has_rules else use_rules
        if host.settings.role_key:
            remedy = "apply the fleet file again"
        if matches_any(group, lock.operators.open_groups):
            raise replacement_hosts.build_admission_error(group, names, f"first {remedy}")
        if is_first and not matches_any(group, wanted.closed_groups or ()):
            raise replacement_hosts.build_admission_error(
                group,
                names,
                f'add the line "{OPEN_GROUPS_KEYWORD} {group}" to the operators; or add '
                f'"{CLOSED_GROUPS_KEYWORD} {group}", lock the ring, and then {remedy}',
            )
        proposal.warnings.append(
            f"hosts that Auto Scaling launches cannot join {group}; next: {remedy}"
        )


def _store_authorities(host: Host, proposal: Proposal) -> dict[str, Authority]:
    trust, records = host.ring.lock.trust, host.records
    authorities = handover.complete_authorities(
        trust, records, proposal.wanted.open_groups, list_terminated_keys(host)
    )
    for group, authority in authorities.items():
        stored = read_authority(trust, records, group)
        if authority != stored:
            proposal.add_document(host, *authority.build_shard(records))
        terminated = {
            key: host.ring.members.get(key)
            for key in map(member_id, stored.hosts - authority.hosts)
        }
        if names := sorted(
            member.display_name if member else key.hex()[:8] for key, member in terminated.items()
        ):
            proposal.removals.append(
                f"withdraw the permits for {group} of terminated hosts: {summarize_names(names)}"
            )
    return authorities


class IssuedToken(NamedTuple):
    """A token of either kind. `issuer` is empty unless an operator has signed for it."""

    description: str
    revocation_id: bytes
    issuer: bytes
    user: str = ""


def list_tokens(host: Host) -> Iterator[IssuedToken]:
    """Yield the tokens that are still valid. A session ends with its token."""
    for public_id, token in sorted(host.remote.get_trusted_tokens().items()):
        if not token.parent_id and clock.wall() < token.expires_at:
            row_id = identify_revocation(operators.DOCUMENT, public_id)
            yield IssuedToken(f"token {public_id} ({token.name})", row_id, token.issuer, token.name)
    document = read_join_document(host.ring)
    for token_id, entry in sorted(document.tokens.items()) if document is not None else ():
        if not entry.is_identity_document and not entry.explain_unusable(clock.wall()):
            row_id = identify_revocation(tokens.DOCUMENT, token_id)
            description = f"join token {tokens.abbreviate_id(token_id)}"
            yield IssuedToken(description, row_id, entry.issuer)


def is_token_ended(token: IssuedToken, before: OperatorList, after: OperatorList) -> bool:
    """Return whether a token's issuer is no longer an administrator, or its user is removed."""
    issuers = {operator.id for operator in after.operators if operator.is_administrator}
    removed = [entry for entry in before.operators if after.find_operator(entry.key) is None]
    users = _list_user_names(removed) - _list_user_names(after.operators)
    return token.issuer not in (b"", *issuers) or token.user in users


def _list_user_names(people: Iterable[Operator]) -> set[str]:
    """Return the names, also without the machine that `ssh-keygen` adds, as in `ann@laptop`."""
    names = {operator.name for operator in people}
    return (names | {name.partition("@")[0] for name in names}) - {""}
