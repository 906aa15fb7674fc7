"""Keep hosts without a permit out of a group, and a group's members off other groups' domains.

A host that needs a permit publishes it as the fact `permit/<service.group>`.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Final

from msgspec.structs import replace

from hart.toml import loads
from steadlib.errors import InputError
from steadlib.limits import GROUP_CONFIG_MAX
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.messages import MemberId, Record
from supervisor.gossip.record_types import fact_prefix, is_group_name
from supervisor.gossip.records.records import Records
from supervisor.model.groups import config, facts, jobs
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.web_table import WEB_KEY, WebTable, has_domains, read_web_table
from supervisor.model.lock.scopes import PERMIT_PREFIX
from supervisor.ring.lock.core.loaded_groups import read_loaded_groups
from supervisor.ring.lock.core.proofs import Proof, parse_canonical
from supervisor.ring.lock.core.trust import Trust

# This fact lists the groups whose services are stopped or cannot start.
IDLE_FACT: Final = "idle"
PERMITS_CACHED: Final = 16_384


@lru_cache(maxsize=PERMITS_CACHED)
def _is_valid_permit(trust: Trust, group: str, fact: Record) -> bool:
    proof = parse_canonical(fact.body or b"", Proof)
    return (
        proof is not None
        and proof.is_sealed(fact.author)
        and trust.permits(group, proof.key, proof.permit)
    )


@lru_cache(maxsize=256)
def _read_routes(record: Record) -> tuple[WebTable, bool] | None:
    """Return a configuration's `[web]` table, and whether it names its paths."""
    with suppress(InputError):
        text = config.parse_record(record).text
        values = loads(text, thing="configuration", limit=GROUP_CONFIG_MAX)
        if has_domains(values):
            return read_web_table(values[WEB_KEY], WEB_KEY), "paths" in values[WEB_KEY]
    return None


class Membership:
    """The view of the groups' members under one operator list."""

    def __init__(self, trust: Trust, records: Records) -> None:
        self._trust, self._records = trust, records

    def may_run(self, public_key: bytes, group: str) -> bool:
        if self._trust.permits(group, public_key):
            return True
        fact = self._records.get(f"{fact_prefix(member_id(public_key))}{PERMIT_PREFIX}{group}")
        return fact is not None and _is_valid_permit(self._trust, group, fact)

    def screen(self, fact: Record, member: GroupMember) -> GroupMember | None:
        """Return a member without its unapproved routes, or None if it has no permit."""
        if not self.may_run(fact.author, str(member.group)):
            return None
        if member.web is None or not (unapproved := self.list_unapproved_domains(member)):
            return member
        domains = tuple(domain for domain in member.web.domains if domain not in unapproved)
        return dataclasses.replace(
            member, web=replace(member.web, domains=domains) if domains else None
        )

    def list_unapproved_domains(self, member: GroupMember) -> list[str]:
        """Return the domains that a member claims beyond its group's configuration.

        An earlier version counts as well, because members follow a change one at a time. It does
        not if the domain has since been given to another group.
        """
        if member.web is None:
            return []
        key = config.make_config_key(member.group)
        remaining = set(member.web.domains)
        for age, record in enumerate(self._records.history(key)):
            if not remaining or (routes := _read_routes(record)) is None:
                continue
            table, names_paths = routes
            if not names_paths or set(member.web.paths) <= set(table.paths):
                remaining -= set(table.domains) - (self._list_moved_domains(key) if age else set())
        return sorted(remaining)

    def _list_moved_domains(self, own_key: str) -> set[str]:
        """Return the domains that other groups have now, and that this group no longer has."""
        domains_by_key = {
            key: set(routes[0].domains)
            for key in self._records.keys("group/")
            if key.endswith("/config") and (routes := _read_routes(self._records.history(key)[0]))
        }
        own_domains = domains_by_key.pop(own_key, set())
        return set[str]().union(*domains_by_key.values()) - own_domains


def iter_service_facts(records: Records, group: str = "") -> Iterator[tuple[Record, GroupMember]]:
    """Yield the active members of one group, or of all groups."""
    for key in records.keys("member/"):
        is_wanted = not group or key.endswith(f"/{group}")
        if is_wanted and facts.parse_author(key) and (fact := records.get(key)) is not None:
            with suppress(InputError):
                if not (member := facts.parse_service_fact(fact)).is_inactive:
                    yield fact, member


def claims_group(records: Records, member: MemberId, group: str) -> bool:
    """Return whether a member says that it has loaded a group's service, running or not."""
    service = records.get(f"{fact_prefix(member)}{facts.SERVICE_FACT_PREFIX}{group}")
    if service is not None and service.body is not None:
        return True
    idle = records.get(f"{fact_prefix(member)}{IDLE_FACT}")
    return idle is not None and group.encode() in (idle.body or b"").split()


def list_claimed_groups(records: Records) -> set[tuple[bytes, str]]:
    """Return the public key and the group of each service and job that a member has published."""
    claimed = {(fact.author, str(member.group)) for fact, member in iter_service_facts(records)}
    for member in records.find_members_with_fact(jobs.JOBS):
        if (fact := records.get(f"{fact_prefix(member)}{jobs.JOBS}")) is not None:
            claimed |= {(fact.author, str(job.group)) for job in jobs.parse_fact(fact)}
    for member in records.find_members_with_fact(IDLE_FACT):
        if (fact := records.get(f"{fact_prefix(member)}{IDLE_FACT}")) is not None:
            groups = (fact.body or b"").decode(errors="replace").split()
            claimed |= {(fact.author, group) for group in groups}
    for public_key, loaded in read_loaded_groups(records).items():
        claimed |= {(public_key, group) for group in loaded.groups}
    return {(public_key, group) for public_key, group in claimed if is_group_name(group)}
