"""Plan the reader rules that let the AWS instances of a role read a group's secrets.

The file cannot list instances, because Auto Scaling replaces them. A *reader rule* therefore names
an IAM role, such as `stead.shop.web` of account 123456789012. A present reader passes the secrets
on to each instance that proves this identity.

Each group thus needs a first reader, its *keeper*. That is a listed host of the role, or else the
host to which the operator applies the file. A role that a host only claims with `--role` does not
affect the choice. The keeper also writes the rules, because in an unlocked ring they cover only the
secrets that their author reads.

- Instances that share a *role key*, a key pair that reads their role's secrets, need no rules.
- In a locked ring, the readers of a group's *permit secret* may run the group, so the same rules
  also give the instances their permits.
- The file deletes only rules that it has written. A service whose secrets it omits keeps its rules.

A *reader* can decrypt a group's secrets. `access.rules` is the text that the file wants, and
`access.facts.rules` the stored one. A ring is *locked* if its changes need an operator's signature.
Otherwise, rules are set only through the control socket of a reader (`inputs.sockets`).
"""

from __future__ import annotations

from collections.abc import Mapping

from stead.plan.lines import PlanLine
from stead.plan.secrets.actions import DeleteRules, Planned, WriteRules, combine
from stead.plan.secrets.inputs import GroupAccess, Inputs
from steadlib.errors import DeniedError, FormatError
from steadlib.listing import summarize_names
from supervisor.fleet.planning_messages import GroupFacts
from supervisor.fleet.secrets.rules import RULE_START, RULES_HEADER


def require_matching_roles(inputs: Inputs) -> None:
    """Reject a service whose permit and secrets would need different rules."""
    fleet = inputs.fleet
    if not inputs.state.facts.is_locked:
        return
    reader_roles = fleet.reader_roles
    for name, service in fleet.services.items():
        readers = reader_roles[str(service.spec.service_group)]
        if fleet.aws_roles.keys() & readers != fleet.aws_roles.keys() & service.roles:
            raise FormatError(
                f"{fleet.source} [service.{name}]",
                "has other AWS roles than its secrets, but a locked ring grants both together",
                next="remove roles from its [secret] tables",
            )


def plan_rules(inputs: Inputs, access: GroupAccess, *, has_new_values: bool) -> Planned[WriteRules]:
    """Plan one group's rules. `has_new_values` tells whether its keeper is given a new value.

    The rules that the file has dropped stay for now, because a failed change needs them again.
    """
    text, stored = access.rules, access.facts.rules
    if _has_former_rules(access):
        added = (rule for rule in _split_rules(text) if rule not in _split_rules(stored))
        text = stored + "".join(RULE_START + rule for rule in added)
    if _are_current(inputs, access, text, has_new_values=has_new_values):
        return Planned()
    is_addition = not stored or _has_former_rules(access)
    return _plan_write(inputs, access, text, "add" if is_addition else "change")


def plan_former_rules(inputs: Inputs, access: GroupAccess) -> Planned[WriteRules]:
    """Plan to drop the rules of the roles that have lost a group, if others remain."""
    if not _has_former_rules(access):
        return Planned()
    return _plan_write(inputs, access, access.rules, "change")


def _split_rules(text: str) -> list[str]:
    return text.split(RULE_START)[1:]


def _has_former_rules(access: GroupAccess) -> bool:
    stored = access.facts.rules
    is_kept = set(_split_rules(stored)).issubset(_split_rules(access.rules))
    return stored.startswith(RULES_HEADER) and not is_kept


def _plan_write(inputs: Inputs, access: GroupAccess, text: str, verb: str) -> Planned[WriteRules]:
    state, keeper = inputs.state, access.keeper
    if keeper is None:
        return Planned()
    subject = f"reader rules of {access.group}"
    common_readers = _list_common_readers(access)
    is_reader = keeper in access.hosts or keeper in (common_readers or ())
    will_be_reader = is_reader or common_readers is None  # It gets the first values.
    obstacles = []
    if not state.facts.is_locked and not (will_be_reader and keeper in inputs.sockets):
        names = state.name_members(filter(state.is_reachable, common_readers or [keeper]))
        cause = "can only be set on a host that reads the secrets, and not with a token"
        advice = f"apply the file on such a host: {summarize_names(names) or 'start one'}"
        obstacles.append(DeniedError(subject, cause, next=advice))
    reason = "admit " + ", ".join(f"{role.iam_role} of {role.account}" for role in access.aws_roles)
    if not is_reader:
        reason += "; this host gets access too, and passes it on"
    new_rules = text.split(RULE_START)
    drops_rule = any(
        rule and rule not in new_rules for rule in access.facts.rules.split(RULE_START)
    )
    line = PlanLine(
        verb,
        subject,
        reason,
        state.name_members([keeper]),
        is_removal=drops_rule,
        is_grant=not is_reader,
    )
    # In a locked ring, a host must read the permit secret to change the readers of the others.
    shares_permit = state.facts.is_locked and bool(access.declared_keys)
    action = WriteRules(
        line=line,
        group=access.group,
        text=text,
        author=keeper,
        permit_readers=access.hosts if shares_permit else frozenset(),
    )
    return Planned(actions=(action,), obstacles=tuple(obstacles))


def _list_common_readers(access: GroupAccess) -> set[str] | None:
    """Return the readers of all of the file's stored keys, or None if none is stored."""
    secrets = access.facts.secrets
    readers = [set(secrets[key].readers) for key in access.declared_keys if key in secrets]
    return set.intersection(*readers) if readers else None


def _are_current(inputs: Inputs, access: GroupAccess, text: str, *, has_new_values: bool) -> bool:
    """Return whether the stored rules have the wanted text, and an author that makes them work."""
    author = access.facts.rules_author
    if access.facts.rules != text:
        return False
    # A new value goes to the keeper, and the rules of another author would not cover it.
    if has_new_values and author != access.keeper:
        return False
    common_readers = _list_common_readers(access)
    return inputs.state.facts.is_locked or not common_readers or author in common_readers


def plan_obsolete_rules(inputs: Inputs, access: Mapping[str, GroupAccess]) -> Planned[DeleteRules]:
    return combine(
        _plan_deletion(inputs, group, facts)
        for group, facts in inputs.state.facts.groups.items()
        if facts.rules.startswith(RULES_HEADER) and _are_obsolete(inputs, access.get(group))
    )


def _are_obsolete(inputs: Inputs, access: GroupAccess | None) -> bool:
    """Return whether a group's rules must go. `access` is None if the file lacks the group."""
    ring = inputs.state.facts
    if access is None:
        return True
    if not access.declared_keys and not ring.is_locked:
        return False  # The file says nothing about the group's secrets.
    if ring.has_role_key:  # No new rules are written, so outdated ones cannot be corrected.
        return access.facts.rules != access.rules
    return not access.rules


def _plan_deletion(inputs: Inputs, group: str, facts: GroupFacts) -> Planned[DeleteRules]:
    ring, subject = inputs.state.facts, f"reader rules of {group}"
    readers = {reader for secret in facts.secrets.values() for reader in secret.readers}
    author = ring.member_id if ring.is_locked else inputs.choose_contact(readers)
    if author is not None:
        line = PlanLine("remove", subject, "no AWS role needs them", is_removal=True)
        return Planned(actions=(DeleteRules(line=line, group=group, author=author),))
    if readers:
        return Planned(drift=(f"the {subject} are not removed, because no reader is reachable",))
    return Planned()
