"""Tests for resolving binds from the census and exposing them to templates.

The census lists the members of each service group. A bind is a named dependency on another group.
`resolve_binds()` returns the members of each bind, and the reason why the service is degraded, if
any. Keywords such as `port=1` in `make_group_member()` are the values that the member exports.
"""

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
from tests.support.ring.census import METADATA, make_group_member, make_package_view

SPEC = ServiceSpec(ident=METADATA.ident.family, binds=(Bind("redis", "redis.default"),))
REDIS_UP = build_census([make_group_member(port=6379)])


@pytest.mark.parametrize(
    ("census", "expected"),
    [
        (Census(), "no host runs redis.default"),
        (
            build_census([make_group_member(serving=False, port=1)]),
            "no ready member of redis.default",
        ),
        (
            build_census([make_group_member(serving=False, port=1), make_group_member("h2")]),
            "does not export port",
        ),
        (REDIS_UP, None),
    ],
)
def test_bind_requires_a_serving_member_with_the_required_exports(
    census: Census, expected: str | None
) -> None:
    reason = explain_unsatisfied_bind(census, Bind("redis", "redis.default"), ["port"])
    if expected is None:
        assert reason is None
    else:
        assert expected in (reason or "")


def test_unsatisfied_strict_bind_blocks_and_relaxed_bind_is_omitted() -> None:
    """NotFedError means that a strict bind has no usable member."""
    with pytest.raises(NotFedError, match=r"is waiting for bind redis: no host runs redis.default"):
        resolve_binds(SPEC, METADATA, Census(), previous_members={}, is_waiting_to_start=True)
    assert resolve_binds(
        replace(SPEC, binding_mode=BindingMode.RELAXED),
        METADATA,
        Census(),
        previous_members={},
        is_waiting_to_start=True,
    ) == ({}, "")


def test_missing_export_of_a_relaxed_bind_is_reported() -> None:
    """Otherwise, a load balancer would have no backends and return 503 without any explanation."""
    relaxed = replace(SPEC, binding_mode=BindingMode.RELAXED)
    assert resolve_binds(
        relaxed,
        METADATA,
        build_census([make_group_member(http=80)]),
        previous_members={},
        is_waiting_to_start=True,
    ) == (
        {},
        "bind redis: redis.default does not export port",
    )


def test_lost_bind_keeps_its_last_members_and_reports_degradation() -> None:
    """A producer that restarts must not restart its consumers."""
    binds, degraded = resolve_binds(
        SPEC, METADATA, REDIS_UP, previous_members={}, is_waiting_to_start=False
    )
    assert degraded == ""
    binds_after_loss, degraded = resolve_binds(
        SPEC,
        METADATA,
        build_census([make_group_member(serving=False, port=6379)]),
        binds,
        is_waiting_to_start=False,
    )
    assert binds_after_loss == binds
    assert degraded.startswith(
        "bind redis: no ready member of redis.default, so bind.redis.members is empty"
    )


def test_context_has_the_keys_that_habitat_templates_use() -> None:
    me = make_group_member("h1", "web", serving=False)
    binds, _ = resolve_binds(
        SPEC, METADATA, REDIS_UP, previous_members={}, is_waiting_to_start=True
    )
    context = build_template_context(make_package_view(), {"word": "x"}, REDIS_UP, me, binds)
    assert set(context) == {"sys", "pkg", "cfg", "svc", "bind"}
    assert context["pkg"]["svc_config_path"] == "/hab/svc/web/config"
    assert context["bind"]["redis"]["first"]["cfg"] == {"port": 6379}
    assert context["bind"]["redis"]["first"]["sys"]["ip"] == "10.0.0.1"
    assert context["svc"]["me"]["member_id"] == "h1"
    assert context["cfg"] == {"word": "x"}


def test_becoming_ready_changes_nothing_that_is_rendered() -> None:
    """Otherwise, a service that lists its group's members would restart as soon as it became
    ready.
    """
    starting, ready = (
        make_group_member("h1", "web", serving=False),
        make_group_member("h1", "web", serving=True),
    )
    before = build_template_context(make_package_view(), {}, build_census([starting]), starting, {})
    after = build_template_context(make_package_view(), {}, build_census([ready]), starting, {})
    assert before == after


def test_non_serving_peers_are_hidden_from_templates() -> None:
    """The local member, h2, is always listed."""
    me = make_group_member("h2", "web", serving=False)
    census = build_census(
        [me, make_group_member("h1", "web"), make_group_member("h3", "web", serving=False)]
    )
    visible = build_template_context(make_package_view(), {}, census, me, {})["svc"]["members"]
    assert [entry["member_id"] for entry in visible] == ["h1", "h2"]


def test_exports_are_looked_up_by_dotted_key() -> None:
    """The package exports `http.port` as `port`."""
    assert collect_exports(METADATA, {"http": {"port": 8080}}) == {"port": 8080}


@given(
    st.permutations(
        [
            make_group_member("h3"),
            make_group_member("h1"),
            make_group_member("h2"),
            make_group_member("h1", "web"),
        ]
    )
)
def test_the_census_does_not_depend_on_the_order_of_facts(members: list[GroupMember]) -> None:
    """All hosts must agree on the first member."""
    census = build_census(members)
    assert [entry.sys.member_id for entry in census.members("redis.default")] == ["h1", "h2", "h3"]


def test_members_of_dead_hosts_appear_only_in_all_members() -> None:
    """Habitat's four liveness flags distinguish the entries of `all_members`."""
    dead_member = replace(make_group_member("h1", port=1), host_health=MemberHealth.DEAD)
    census = build_census(
        [dead_member, replace(make_group_member("h2", port=2), host_health=MemberHealth.SUSPECT)]
    )
    binds, _ = resolve_binds(SPEC, METADATA, census, previous_members={}, is_waiting_to_start=True)
    visible = build_template_context(
        make_package_view(), {}, census, make_group_member("h1", "web", serving=False), binds
    )["bind"]["redis"]
    assert [entry["member_id"] for entry in visible["members"]] == ["h2"]
    assert visible["first"]["member_id"] == "h2"
    assert visible["first"]["suspect"] is True
    assert visible["first"]["alive"] is False
    flags = ("alive", "suspect", "confirmed", "departed")
    assert [[entry[flag] for flag in flags] for entry in visible["all_members"]] == [
        [False, False, True, False],  # h1 is confirmed dead.
        [False, True, False, False],  # h2 is suspect.
    ]
    assert (
        explain_unsatisfied_bind(build_census([dead_member]), SPEC.binds[0], ["port"])
        == "bind redis: no host runs redis.default"
    )


def test_lost_bind_has_no_members_but_keeps_first() -> None:
    """A load balancer must drop stopped backends, while a single-address client keeps its last
    address.
    """
    me = make_group_member("h1", "web", serving=False)
    binds, _ = resolve_binds(
        SPEC, METADATA, REDIS_UP, previous_members={}, is_waiting_to_start=False
    )
    down = build_census([make_group_member(serving=False, port=6379)])
    lost, degraded = resolve_binds(SPEC, METADATA, down, binds, is_waiting_to_start=False)
    visible = build_template_context(make_package_view(), {}, down, me, lost)["bind"]["redis"]
    assert visible["members"] == []
    assert visible["first"]["cfg"] == {"port": 6379}
    assert degraded


def test_stopped_member_is_removed_from_a_bind_with_other_members() -> None:
    both = build_census([make_group_member("h1", port=1), make_group_member("h2", port=2)])
    binds, _ = resolve_binds(SPEC, METADATA, both, previous_members={}, is_waiting_to_start=False)
    binds, degraded = resolve_binds(
        SPEC,
        METADATA,
        build_census(
            [make_group_member("h1", port=1, serving=False), make_group_member("h2", port=2)]
        ),
        binds,
        is_waiting_to_start=False,
    )
    assert ([entry.sys.member_id for entry in binds["redis"]], degraded) == (["h2"], "")


def test_state_timestamp_changes_only_with_state_health_or_release() -> None:
    """Otherwise, every publication would differ from the last and be gossiped to all hosts."""
    ready = replace(make_group_member(), state="ready", health="healthy")
    first = stamp_state_change(ready, None, entered_at=100.4, now=160.0)
    assert first.state_changed_at == 100, (
        "the first timestamp must be the time at which the state was entered"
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
