"""The census as it follows the ring."""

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
from tests.support.ring.census_cache import Ring, told
from tests.support.ring.records import ME, PEER, RING, THIRD, fact, member


def test_members_of_other_hosts_are_known_by_their_facts() -> None:
    ring = Ring()
    mine, theirs = member(ME), member(PEER, exports={"port": 80})
    ring.records.merge(told(theirs, PEER))
    census = ring.census(mine)
    assert census.members("web.default") == tuple(
        sorted([mine, theirs], key=lambda each: each.sys.member_id)
    )
    assert {each.sys.member_id for each in census.serving_members("web.default")} == {
        ME.id.hex(),
        PEER.id.hex(),
    }


def test_own_services_are_known_at_first_hand() -> None:
    """What the ring has of this host may be older, or of an earlier life."""
    ring = Ring()
    ring.records.merge(told(member(ME, exports={"port": 1}), ME))
    assert ring.census(member(ME, exports={"port": 2})).members("web.default")[0].exports == {
        "port": 2
    }
    assert ring.census().members("web.default") == ()


def test_a_withdrawn_fact_is_gone_at_once() -> None:
    ring = Ring()
    ring.records.merge(told(member(PEER), PEER))
    assert ring.census().members("web.default") != ()
    ring.records.merge(fact(PEER, "service/web.default", None, 2))
    assert ring.census().members("web.default") == ()


@pytest.mark.parametrize(
    ("generation", "is_kept"), [(2, True), (1, False)], ids=["reboot", "unload"]
)
def test_a_withdrawn_member_is_kept_while_its_host_reboots(generation, is_kept):
    ring, body = Ring(), facts.encode_service_fact(member(PEER))

    def publish(generation, counter, body):
        key, version = (
            f"{fact_prefix(PEER.id)}service/web.default",
            RecordVersion(generation, counter),
        )
        ring.records.merge(sign_record(PEER, ring=RING, record_key=key, version=version, body=body))
        return ring.census()

    publish(1, 1, body)
    census = publish(generation, 2, None)
    assert (census.members("web.default"), len(census.rebooting)) == ((), is_kept)
    assert publish(generation, 3, body).rebooting == ()


def test_only_hosts_that_are_there_feed_others_and_the_rest_stays_known() -> None:
    """Suspected hosts still count; dead and departed ones are seen as such; forgotten ones are not
    seen.
    """
    ring = Ring()
    ring.records.merge(told(member(PEER), PEER))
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
    ring.healths[PEER.id] = None
    assert ring.census().members("web.default") == ()


def test_a_host_that_comes_back_serves_when_it_says_so_again() -> None:
    """After a loss of power its services are not up yet, though the ring has what it said
    before.
    """
    ring = Ring()
    ring.records.merge(told(member(PEER), PEER))
    assert len(ring.census().serving_members("web.default")) == 1
    # it was away, and is there in its second generation
    ring.records.get_joined_generation = lambda _: 2
    back = ring.census().members("web.default")[0]
    assert (back.is_reachable, back.serving, back.state) == (True, False, "")
    again = sign_record(
        PEER,
        ring=RING,
        record_key=f"{fact_prefix(PEER.id)}service/web.default",
        version=RecordVersion(2, 1),
        body=facts.encode_service_fact(member(PEER)),
    )
    ring.records.merge(again)
    assert len(ring.census().serving_members("web.default")) == 1


def test_while_nothing_changes_the_census_is_the_same_object() -> None:
    ring = Ring()
    ring.records.merge(told(member(PEER), PEER))
    first = ring.census(member(ME, "api"))
    assert ring.census(member(ME, "api")) is first
    ring.records.merge(told(member(THIRD, "db"), THIRD))
    second = ring.census(member(ME, "api"))
    assert second is not first
    assert second.groups["web.default"] is first.groups["web.default"], (
        "a group that has not changed is the same"
    )


def test_a_fact_is_read_once(monkeypatch: object) -> None:
    ring, read = Ring(), []
    before = facts.parse_service_fact
    try:
        facts.parse_service_fact = lambda record, *rest: (
            read.append(record.key) or before(record, *rest)
        )
        for number, key in enumerate((PEER, THIRD)):
            ring.records.merge(told(member(key), key))
            ring.census()
            assert len(read) == number + 1
    finally:
        facts.parse_service_fact = before


def test_what_nobody_can_see_is_no_reason_to_look() -> None:
    """State, health and the report of a peer are for people; a new address, or a peer that comes or
    goes, is for templates.
    """
    ring = Ring()
    spec = ServiceSpec(ident=member(ME).pkg.family, binds=(Bind("db", "db.default"),))
    mine, peer, database = member(ME), member(PEER), member(THIRD, "db")
    ring.records.merge(told(peer, PEER))
    ring.records.merge(told(database, THIRD))

    def sight(own: GroupMember) -> object:
        return get_visible_census(spec, ring.census(own), ME.id.hex())

    before = sight(mine)
    assert sight(replace(mine, serving=False, exports={"a": 1})) == before, (
        "its own readiness changes nothing"
    )
    ring.records.merge(
        told(
            replace(peer, state="ready", health="healthy", config_report=ConfigReport(revision=3)),
            PEER,
            2,
        )
    )
    ring.records.merge(told(member(PEER, "other"), PEER, 3))
    assert sight(mine) == before
    ring.records.merge(told(replace(database, exports={"port": 2}), THIRD, 2))
    assert sight(mine) != before
    before = sight(mine)
    ring.records.merge(told(replace(peer, serving=False), PEER, 4))
    assert sight(mine) != before


def test_a_fact_of_another_that_cannot_be_read_is_left_out_and_told_once() -> None:
    ring = Ring()
    ring.records.merge(told(member(THIRD), THIRD))
    ring.records.merge(fact(PEER, "service/web.default", b"\xc1"))
    assert [each.sys.member_id for each in ring.census().members("web.default")] == [THIRD.id.hex()]
    assert len(ring.cache.take_errors()) == 1
    ring.records.merge(fact(PEER, "service/api.default", b"\xc1"))
    ring.census()
    assert (
        len(ring.cache.take_errors()),
        ring.cache.invalid_fact_count,
        ring.cache.take_errors(),
    ) == (1, 2, [])


@pytest.mark.parametrize("seed", range(5))
def test_a_census_that_follows_each_change_is_the_one_that_is_built_anew(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also when it has missed more changes than are kept."""
    monkeypatch.setattr(change_log, "MAX_ENTRIES", 3)
    ring, chance, presence = Ring(), Random(seed), ChangeLog[MemberId]()
    for counter in range(1, 150):
        key, service = chance.choice((PEER, THIRD)), chance.choice(("web", "db"))
        match chance.choice(("told", "told", "withdrawn", "health", "dropped")):
            case "told":
                ring.records.merge(
                    told(
                        member(key, service, serving=chance.random() < 0.5, state=str(counter % 2)),
                        key,
                        counter,
                    )
                )
            case "withdrawn":
                ring.records.merge(fact(key, f"service/{service}.default", None, counter))
            case "health":
                ring.healths[key.id] = chance.choice((*MemberHealth, None))
                presence.record(key.id)
            case _:
                ring.records.drop_member(key.id)
        if chance.random() < 0.4:
            own = [member(ME, service)] * chance.randrange(2)
            followed = ring.cache.refresh(own, ME.id, ring.records, ring.healths.get, presence)
            anew = CensusCache().refresh(own, ME.id, ring.records, ring.healths.get)
            assert (followed, [*followed.groups]) == (anew, sorted(anew.groups))


def test_only_the_host_of_a_change_is_looked_at() -> None:
    ring, presence, asked = Ring(), ChangeLog[MemberId](), list[MemberId]()

    def health_of(host: MemberId) -> MemberHealth:
        asked.append(host)
        return MemberHealth.ALIVE

    for key in (PEER, THIRD):
        ring.records.merge(told(member(key), key))
    ring.cache.refresh([], ME.id, ring.records, health_of, presence)
    asked.clear()
    ring.records.merge(told(member(PEER, serving=False), PEER, 2))
    ring.cache.refresh([], ME.id, ring.records, health_of, presence)
    assert asked == [PEER.id]
