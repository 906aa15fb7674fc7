"""Report the access that the file has ended, but that only `stead apply` can remove.

The hosts leave a locked ring and the groups of AWS roles to the command (see removals.py), which
does that once they have converged. If it did not wait for them, the next one does it.

A *reader* is a host that can decrypt a group's secrets. *Reader rules* admit the instances of an
AWS role as readers. An *excluded* reader's removal is already recorded. A *locked* ring accepts
removals only with an operator's signature. Each *finding* is a line in `stead fleet status`.
"""

from __future__ import annotations

from collections.abc import Iterator

from steadlib.errors import InputError
from steadlib.listing import summarize_names
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.messages import APPLY_AGAIN
from supervisor.fleet.secrets import facts, rules
from supervisor.fleet.secrets.removals import read_group
from supervisor.fleet.secrets.rules import RULE_START, RULES_HEADER, Departure
from supervisor.gossip.keys.identity import member_id
from supervisor.model.secrets import sealed
from supervisor.model.secrets.webhook import SECRETS_GROUP, URL_SECRET_NAME
from supervisor.ring.admission.secret_permits import read_rules_text, rules_key
from supervisor.ring.permit_secret import has_rules


def list_leftovers(view: FleetView) -> Iterator[Finding]:
    """Yield a finding for each removal that waits for the next apply."""
    host, declaration = view.host, view.declaration
    if not view.content.id or not (host.records.is_locked or declaration.list_aws_roles()):
        return
    if view.has_pending_change:
        return
    for group in declaration.reader_roles:
        if names := _name_former_readers(view, group):
            text = f"its secrets can still be read by {summarize_names(names)}, without the role"
            yield Finding(Kind.NOTICE, text, group, APPLY_AGAIN)
        if _has_former_rules(view, group):
            text = "its reader rules still admit an AWS role that the file does not"
            yield Finding(Kind.NOTICE, text, group, APPLY_AGAIN)
    if _has_withdrawn_webhook(view):
        yield Finding(
            Kind.NOTICE, "the file's former webhook still gets them", "alerts", APPLY_AGAIN
        )


def _name_former_readers(view: FleetView, group: str) -> list[str]:
    host, declaration = view.host, view.declaration
    try:
        readers = read_group(host, group, declaration)
    except InputError:
        return []  # The service reports a secret that is corrupt.
    roles = declaration.reader_roles[group]
    hosts = {peer.member_id: peer for peer in view.hosts}
    former = set()
    if host.records.is_locked or set(roles).intersection(declaration.list_aws_roles()):
        departures = rules.judge_departures(readers, declaration, hosts)
        former = {key for key, departure in departures.items() if departure is Departure.DUE}
    if not has_rules(host.ring, group) or _has_own_rules(view, group):
        admitted = {reader for secret in readers.secrets.values() for reader in secret.admitted}
        former |= {
            key for key in admitted & hosts.keys() if set(roles).isdisjoint(hosts[key].roles)
        }
    record = host.records.get(rules_key(group))
    if record is not None and record.body is not None:  # Rules need their author as a reader.
        former.discard(member_id(record.author).hex())
    return sorted(
        hosts[key].label if key in hosts else key[:8] for key in former - readers.excluded
    )


def _read_rules(view: FleetView, group: str) -> str:
    try:
        return read_rules_text(view.host.records.get(rules_key(group)))
    except InputError:
        return ""


def _has_own_rules(view: FleetView, group: str) -> bool:
    """Return whether `stead apply` has written a group's rules, and still manages them."""
    has_secrets = any(key.startswith(f"{group}:") for key in view.declaration.secret_names)
    is_managed = has_secrets or view.host.records.is_locked
    return is_managed and _read_rules(view, group).startswith(RULES_HEADER)


def _has_former_rules(view: FleetView, group: str) -> bool:
    roles = set(view.declaration.reader_roles[group]) & set(view.declaration.list_aws_roles())
    return _has_own_rules(view, group) and _read_rules(view, group).count(RULE_START) > len(roles)


def _has_withdrawn_webhook(view: FleetView) -> bool:
    host, stamp = view.host, view.declaration.withdrawn_webhook_stamp
    if not stamp or not (host.records.is_locked or has_rules(host.ring, SECRETS_GROUP)):
        return False
    name = facts.find_stored_name(host, view.declaration, SECRETS_GROUP, URL_SECRET_NAME)
    return sealed.read_stamp(host.records, f"{SECRETS_GROUP}/{name}") == stamp
