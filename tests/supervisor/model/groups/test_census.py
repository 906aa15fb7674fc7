"""The census, binds, and what templates see of them."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.ident import Ident
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import (
    Census,
    GroupMember,
    build_census,
    explain_unsatisfied_bind,
    stamp_state_change,
)
from supervisor.model.spec.spec import Bind, BindingMode, ServiceSpec
from supervisor.model.template_rendering.core.binds import NotFedError, resolve_binds
from supervisor.model.template_rendering.core.context import build_template_context, collect_exports
from tests.support.ring.census import METADATA, member, place

SPEC = ServiceSpec(ident=METADATA.ident.family, binds=(Bind("redis", "redis.default"),))
UP = build_census([member(port=6379)])


@pytest.mark.parametrize(
    ("census", "because"),
    [
        (Census(), "no host runs redis.default"),
        (build_census([member(serving=False, port=1)]), "no ready member of redis.default"),
        (build_census([member(serving=False, port=1), member("h2")]), "does not export port"),
        (UP, None),
    ],
)
def test_a_bind_needs_a_serving_member_that_exports_what_is_asked_for(
    census: Census, because: str | None
) -> None:
    found = explain_unsatisfied_bind(census, Bind("redis", "redis.default"), ["port"])
    assert found is None if because is None else because in (found or "")


def test_a_strict_bind_is_waited_for_and_a_relaxed_one_left_out() -> None:
    with pytest.raises(NotFedError, match=r"is waiting for bind redis: no host runs redis.default"):
        resolve_binds(SPEC, METADATA, Census(), {}, is_waiting_to_start=True)
    assert resolve_binds(
        replace(SPEC, binding_mode=BindingMode.RELAXED),
        METADATA,
        Census(),
        {},
        is_waiting_to_start=True,
    ) == ({}, "")


def test_a_relaxed_bind_whose_members_lack_an_export_is_named() -> None:
    """A balancer would have no servers and answer 503, without a reason anywhere."""
    relaxed = replace(SPEC, binding_mode=BindingMode.RELAXED)
    assert resolve_binds(
        relaxed, METADATA, build_census([member(http=80)]), {}, is_waiting_to_start=True
    ) == (
        {},
        "bind redis: redis.default does not export port",
    )


def test_a_bind_that_is_lost_keeps_its_last_members_and_says_so() -> None:
    """A producer that restarts must not restart its consumers."""
    fed, degraded = resolve_binds(SPEC, METADATA, UP, {}, is_waiting_to_start=False)
    assert degraded == ""
    again, degraded = resolve_binds(
        SPEC,
        METADATA,
        build_census([member(serving=False, port=6379)]),
        fed,
        is_waiting_to_start=False,
    )
    assert again == fed
    assert degraded.startswith(
        "bind redis: no ready member of redis.default, so bind.redis.members is empty"
    )


def test_a_context_has_what_habitat_templates_ask_for() -> None:
    me = member("h1", "web", serving=False)
    fed, _ = resolve_binds(SPEC, METADATA, UP, {}, is_waiting_to_start=True)
    context = build_template_context(place(), {"word": "x"}, UP, me, fed)
    assert set(context) == {"sys", "pkg", "cfg", "svc", "bind"}
    assert context["pkg"]["svc_config_path"] == "/hab/svc/web/config"
    assert context["bind"]["redis"]["first"]["cfg"] == {"port": 6379}
    assert context["bind"]["redis"]["first"]["sys"]["ip"] == "10.0.0.1"
    assert context["svc"]["me"]["member_id"] == "h1"
    assert context["cfg"] == {"word": "x"}


def test_becoming_ready_changes_nothing_that_is_rendered() -> None:
    """Else a service that lists its group's members would restart for being ready."""
    starting, ready = member("h1", "web", serving=False), member("h1", "web", serving=True)
    before = build_template_context(place(), {}, build_census([starting]), starting, {})
    after = build_template_context(place(), {}, build_census([ready]), starting, {})
    assert before == after


def test_peers_that_do_not_serve_are_not_seen() -> None:
    me = member("h2", "web", serving=False)
    census = build_census([me, member("h1", "web"), member("h3", "web", serving=False)])
    seen = build_template_context(place(), {}, census, me, {})["svc"]["members"]
    assert [each["member_id"] for each in seen] == ["h1", "h2"]


def test_exports_are_values_by_dotted_key() -> None:
    assert collect_exports(METADATA, {"http": {"port": 8080}}) == {"port": 8080}


@given(st.permutations([member("h3"), member("h1"), member("h2"), member("h1", "web")]))
def test_the_census_does_not_depend_on_the_order_of_facts(members: list[GroupMember]) -> None:
    """Everybody sees the same first member."""
    census = build_census(members)
    assert [each.sys.member_id for each in census.members("redis.default")] == ["h1", "h2", "h3"]


def test_members_of_hosts_that_are_gone_feed_nobody_and_stay_known() -> None:
    """`all_members` tells them apart by Habitat's four flags; nothing else lists them."""
    gone = replace(member("h1", port=1), host_health=MemberHealth.DEAD)
    census = build_census([gone, replace(member("h2", port=2), host_health=MemberHealth.SUSPECT)])
    fed, _ = resolve_binds(SPEC, METADATA, census, {}, is_waiting_to_start=True)
    seen = build_template_context(place(), {}, census, member("h1", "web", serving=False), fed)[
        "bind"
    ]["redis"]
    assert [each["member_id"] for each in seen["members"]] == ["h2"]
    assert (seen["first"]["member_id"], seen["first"]["suspect"], seen["first"]["alive"]) == (
        "h2",
        True,
        False,
    )
    flags = ("alive", "suspect", "confirmed", "departed")
    assert [[each[flag] for flag in flags] for each in seen["all_members"]] == [
        [False, False, True, False],
        [False, True, False, False],
    ]
    assert (
        explain_unsatisfied_bind(build_census([gone]), SPEC.binds[0], ["port"])
        == "bind redis: no host runs redis.default"
    )


def test_a_bind_that_is_lost_lists_nobody_and_keeps_its_first_address() -> None:
    """A balancer sends nobody to a service that has stopped; a client of one address keeps it until
    there is another.
    """
    me = member("h1", "web", serving=False)
    fed, _ = resolve_binds(SPEC, METADATA, UP, {}, is_waiting_to_start=False)
    down = build_census([member(serving=False, port=6379)])
    lost, degraded = resolve_binds(SPEC, METADATA, down, fed, is_waiting_to_start=False)
    seen = build_template_context(place(), {}, down, me, lost)["bind"]["redis"]
    assert (seen["members"], seen["first"]["cfg"], bool(degraded)) == ([], {"port": 6379}, True)


def test_a_member_that_stops_leaves_a_bind_that_others_feed() -> None:
    both = build_census([member("h1", port=1), member("h2", port=2)])
    fed, _ = resolve_binds(SPEC, METADATA, both, {}, is_waiting_to_start=False)
    fed, degraded = resolve_binds(
        SPEC,
        METADATA,
        build_census([member("h1", port=1, serving=False), member("h2", port=2)]),
        fed,
        is_waiting_to_start=False,
    )
    assert ([each.sys.member_id for each in fed["redis"]], degraded) == (["h2"], "")


def test_the_time_of_a_state_changes_only_with_what_is_published_anyway() -> None:
    """Else each publication would differ from the one before, and go to all hosts."""
    ready = replace(member(), state="ready", health="healthy")
    first = stamp_state_change(ready, None, entered_at=100.4, now=160.0)
    assert first.state_changed_at == 100, (
        "a supervisor that finds the service running knows since when"
    )
    assert stamp_state_change(ready, first, entered_at=100.6, now=170.0) == first
    assert (
        stamp_state_change(
            replace(ready, serving=False), first, entered_at=100.4, now=170.0
        ).state_changed_at
        == 100
    )
    for change in (
        {"health": "unhealthy"},
        {"state": "stopping"},
        {"pkg": Ident("t", "redis", "1.1", "20260102000000")},
    ):
        assert (
            stamp_state_change(
                replace(ready, **change), first, entered_at=100.4, now=170.0
            ).state_changed_at
            == 170
        )
