"""Tests for CensusCache, which incrementally builds the census (the members of each service group).

Its inputs are facts, the records that hosts gossip about their own services. A fact with a
higher counter replaces an earlier one, and a fact without a body withdraws it.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from supervisor.gossip import change_log
from supervisor.gossip.change_log import ChangeLog
from supervisor.gossip.keys.identity import sign_record
from supervisor.gossip.messages import MemberHealth, MemberId, RecordVersion
from supervisor.gossip.record_types import fact_prefix
from supervisor.model.groups import facts
from supervisor.model.groups.census import ConfigReport, GroupMember
from supervisor.model.groups.census_cache import CensusCache
from supervisor.model.spec.spec import Bind, ServiceSpec
from supervisor.model.template_rendering.core.binds import get_visible_census
from tests.support.ring.census_cache import CensusHarness, make_service_fact
from tests.support.ring.records import ME, PEER, RING, THIRD, fact, member


def test_remote_members_are_read_from_their_facts() -> None:
    ring = CensusHarness()
    local, remote = member(ME), member(PEER, exports={"port": 80})
    ring.records.merge(make_service_fact(remote, PEER))
    census = ring.census(local)
    assert census.members("web.default") == tuple(
        sorted([local, remote], key=lambda entry: entry.sys.member_id)
    )
    assert {entry.sys.member_id for entry in census.serving_members("web.default")} == {
        ME.id.hex(),
        PEER.id.hex(),
    }


def test_local_services_override_gossiped_facts() -> None:
    """Gossiped facts about this host may be stale or predate a restart."""
    ring = CensusHarness()
    ring.records.merge(make_service_fact(member(ME, exports={"port": 1}), ME))
    assert ring.census(member(ME, exports={"port": 2})).members("web.default")[0].exports == {
        "port": 2
    }
    assert ring.census().members("web.default") == ()


def test_withdrawn_fact_removes_the_member_immediately() -> None:
    ring = CensusHarness()
    ring.records.merge(make_service_fact(member(PEER), PEER))
    assert ring.census().members("web.default") != ()
    ring.records.merge(fact(PEER, "service/web.default", body=None, counter=2))
    assert ring.census().members("web.default") == ()


@pytest.mark.parametrize(
    ("generation", "is_kept"), [(2, True), (1, False)], ids=["reboot", "unload"]
)
def test_a_withdrawn_member_is_kept_while_its_host_reboots(generation, is_kept):
    """A generation counts supervisor starts, so a withdrawal in a new one indicates a reboot."""
    ring, body = CensusHarness(), facts.encode_service_fact(member(PEER))

    def publish(generation, counter, body):
        key, version = (
            f"{fact_prefix(PEER.id)}service/web.default",
            RecordVersion(generation, counter),
        )
        ring.records.merge(sign_record(PEER, ring=RING, record_key=key, version=version, body=body))
        return ring.census()

    publish(generation=1, counter=1, body=body)
    census = publish(generation, counter=2, body=None)
    assert census.members("web.default") == ()
    assert len(census.rebooting) == (1 if is_kept else 0)
    assert publish(generation, counter=3, body=body).rebooting == ()


def test_only_alive_and_suspect_hosts_are_serving() -> None:
    """Members on dead or departed hosts stay listed, but those on forgotten hosts do not."""
    ring = CensusHarness()
    ring.records.merge(make_service_fact(member(PEER), PEER))
    for health, present in (
        (MemberHealth.ALIVE, 1),
        (MemberHealth.SUSPECT, 1),
        (MemberHealth.DEAD, 0),
        (MemberHealth.DEPARTED, 0),
    ):
        ring.healths[PEER.id] = health
        census = ring.census()
        assert (
            len(census.serving_members("web.default")),
            len(census.reachable_members("web.default")),
        ) == (
            present,
            present,
        )
        assert census.members("web.default")[0].host_health is health
    ring.healths[PEER.id] = None  # The host has been forgotten.
    assert ring.census().members("web.default") == ()


def test_rejoined_host_serves_only_after_republishing() -> None:
    """After a power failure, the host's old facts still claim that its services are up."""
    ring = CensusHarness()
    ring.records.merge(make_service_fact(member(PEER), PEER))
    assert len(ring.census().serving_members("web.default")) == 1
    # The host rejoins with a new generation number.
    ring.records.get_joined_generation = lambda _: 2
    rejoined = ring.census().members("web.default")[0]
    assert rejoined.is_reachable
    assert not rejoined.serving
    assert rejoined.state == ""
    new_fact = sign_record(
        PEER,
        ring=RING,
        record_key=f"{fact_prefix(PEER.id)}service/web.default",
        version=RecordVersion(2, 1),
        body=facts.encode_service_fact(member(PEER)),
    )
    ring.records.merge(new_fact)
    assert len(ring.census().serving_members("web.default")) == 1


def test_unchanged_census_is_the_same_object() -> None:
    ring = CensusHarness()
    ring.records.merge(make_service_fact(member(PEER), PEER))
    first = ring.census(member(ME, "api"))
    assert ring.census(member(ME, "api")) is first
    ring.records.merge(make_service_fact(member(THIRD, "db"), THIRD))
    second = ring.census(member(ME, "api"))
    assert second is not first
    assert second.groups["web.default"] is first.groups["web.default"], (
        "an unchanged group must be reused"
    )


def test_each_fact_is_parsed_once(monkeypatch: object) -> None:
    ring, parsed_keys = CensusHarness(), []
    before = facts.parse_service_fact
    try:
        facts.parse_service_fact = lambda record, *rest: (
            parsed_keys.append(record.key) or before(record, *rest)
        )
        for number, key in enumerate((PEER, THIRD)):
            ring.records.merge(make_service_fact(member(key), key))
            ring.census()
            assert len(parsed_keys) == number + 1
    finally:
        facts.parse_service_fact = before


def test_visible_census_ignores_changes_that_templates_cannot_see() -> None:
    """A peer's state, health and report are for display only.

    Its exports and availability affect templates.
    """
    ring = CensusHarness()
    spec = ServiceSpec(ident=member(ME).pkg.family, binds=(Bind("db", "db.default"),))
    local, peer, database = member(ME), member(PEER), member(THIRD, "db")
    ring.records.merge(make_service_fact(peer, PEER))
    ring.records.merge(make_service_fact(database, THIRD))

    def get_visible(own: GroupMember) -> object:
        return get_visible_census(spec, ring.census(own), ME.id.hex())

    before = get_visible(local)
    assert get_visible(replace(local, serving=False, exports={"a": 1})) == before, (
        "the service's own readiness must be ignored"
    )
    ring.records.merge(
        make_service_fact(
            replace(peer, state="ready", health="healthy", config_report=ConfigReport(revision=3)),
            PEER,
            counter=2,
        )
    )
    ring.records.merge(make_service_fact(member(PEER, "other"), PEER, counter=3))
    assert get_visible(local) == before
    ring.records.merge(make_service_fact(replace(database, exports={"port": 2}), THIRD, counter=2))
    assert get_visible(local) != before
    before = get_visible(local)
    ring.records.merge(make_service_fact(replace(peer, serving=False), PEER, counter=4))
    assert get_visible(local) != before


def test_invalid_fact_is_skipped_and_reported_once() -> None:
    ring = CensusHarness()
    ring.records.merge(make_service_fact(member(THIRD), THIRD))
    ring.records.merge(fact(PEER, "service/web.default", b"\xc1"))
    assert [entry.sys.member_id for entry in ring.census().members("web.default")] == [
        THIRD.id.hex()
    ]
    assert len(ring.cache.take_errors()) == 1
    ring.records.merge(fact(PEER, "service/api.default", b"\xc1"))
    ring.census()
    assert len(ring.cache.take_errors()) == 1  # Only the new fact is reported.
    assert ring.cache.invalid_fact_count == 2
    assert ring.cache.take_errors() == []


@pytest.mark.parametrize("seed", range(5))
def test_incremental_census_matches_a_full_rebuild(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The two must match even after the change log overflows."""
    monkeypatch.setattr(change_log, "MAX_ENTRIES", 3)
    ring, rng, presence = CensusHarness(), Random(seed), ChangeLog[MemberId]()
    for counter in range(1, 150):
        key, service = rng.choice((PEER, THIRD)), rng.choice(("web", "db"))
        match rng.choice(("told", "told", "withdrawn", "health", "dropped")):
            case "told":  # The host publishes a fact.
                ring.records.merge(
                    make_service_fact(
                        member(key, service, serving=rng.random() < 0.5, state=str(counter % 2)),
                        key,
                        counter,
                    )
                )
            case "withdrawn":
                ring.records.merge(fact(key, f"service/{service}.default", None, counter))
            case "health":
                ring.healths[key.id] = rng.choice((*MemberHealth, None))
                presence.record(key.id)
            case _:
                ring.records.drop_member(key.id)
        if rng.random() < 0.4:
            own = [member(ME, service)] * rng.randrange(2)
            incremental = ring.cache.refresh(own, ME.id, ring.records, ring.healths.get, presence)
            rebuilt = CensusCache().refresh(own, ME.id, ring.records, ring.healths.get)
            assert (incremental, [*incremental.groups]) == (rebuilt, sorted(rebuilt.groups))


def test_refresh_examines_only_the_changed_host() -> None:
    ring, presence, queried_hosts = CensusHarness(), ChangeLog[MemberId](), list[MemberId]()

    def health_of(host: MemberId) -> MemberHealth:
        queried_hosts.append(host)
        return MemberHealth.ALIVE

    for key in (PEER, THIRD):
        ring.records.merge(make_service_fact(member(key), key))
    ring.cache.refresh([], ME.id, ring.records, health_of, presence)
    queried_hosts.clear()
    ring.records.merge(make_service_fact(member(PEER, serving=False), PEER, counter=2))
    ring.cache.refresh([], ME.id, ring.records, health_of, presence)
    assert queried_hosts == [PEER.id]
