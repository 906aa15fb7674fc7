"""Tests for deriving the reverse proxy's routes from the census, the list of service group
members.
"""

from __future__ import annotations

import dataclasses
from itertools import chain
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import (
    Census,
    GroupMember,
    build_census,
    index_members,
    update_census,
)
from supervisor.model.groups.web_routes import (
    describe_shared_claims,
    list_certifiable_domains,
    web_routes,
)
from supervisor.model.groups.web_table import WebTable
from tests.support.ring.records import ME, PEER, THIRD, member

LOCAL_ID = ME.id.hex()
SHOP = WebTable(("shop.example.org",), port=8080)


def with_ip(ip: str, group_member: GroupMember) -> GroupMember:
    return dataclasses.replace(group_member, sys=dataclasses.replace(group_member.sys, ip=ip))


def list_routes(*members: GroupMember) -> list[tuple[str, str, list[str]]]:
    return [
        (" ".join(route.domains), route.path, list(route.addresses))
        for route in web_routes(build_census(members), LOCAL_ID)
    ]


def test_local_member_is_listed_first() -> None:
    local, remote = member(ME, web=SHOP), with_ip("10.0.0.2", member(PEER, web=SHOP))
    assert list_routes(remote, local) == [
        ("shop.example.org", "/", ["127.0.0.1:8080", "10.0.0.2:8080"])
    ]
    (route,) = web_routes(build_census([remote]), LOCAL_ID)
    assert (route.addresses, route.local) == (("10.0.0.2:8080",), False)


def test_an_unhealthy_member_gets_requests_only_if_no_other_one_serves() -> None:
    local, remote = member(ME, web=SHOP, serving=False), with_ip("fd00::2", member(PEER, web=SHOP))
    assert list_routes(local, remote) == [("shop.example.org", "/", ["[fd00::2]:8080"])]
    assert list_routes(local, dataclasses.replace(remote, serving=False)) == [
        ("shop.example.org", "/", ["127.0.0.1:8080", "[fd00::2]:8080"])
    ]


def test_members_on_dead_hosts_are_used_only_as_a_last_resort() -> None:
    """Requests then wait for the member instead of failing with an unknown domain."""
    lost = with_ip("10.0.0.3", member(THIRD, web=SHOP, host_health=MemberHealth.DEAD))
    assert list_routes(lost, member(ME, web=SHOP, serving=False)) == [
        ("shop.example.org", "/", ["127.0.0.1:8080"])
    ]
    assert list_routes(lost) == [("shop.example.org", "/", ["10.0.0.3:8080"])]
    assert list_routes(dataclasses.replace(lost, host_health=MemberHealth.DEPARTED)) == []


def test_dead_host_does_not_withhold_a_domain_from_another_group() -> None:
    """The domain has moved from `api` to `web` while that host was down."""
    lost = with_ip("10.0.0.3", member(THIRD, "api", web=SHOP, host_health=MemberHealth.DEAD))
    for former in (lost, dataclasses.replace(lost, host_health=MemberHealth.DEPARTED)):
        assert list_routes(former, member(ME, web=SHOP)) == [
            ("shop.example.org", "/", ["127.0.0.1:8080"])
        ]


def test_routes_are_rebuilt_only_when_a_backend_changes() -> None:
    local, remote = member(ME, web=SHOP), with_ip("10.0.0.2", member(PEER, web=SHOP))
    census = build_census([local, remote, member(PEER, "db")])
    # Changes that do not affect routing reuse the same address list.
    (before,) = web_routes(census, LOCAL_ID)
    census = update_census(
        census,
        index_members(
            [dataclasses.replace(remote, health="warning"), member(PEER, "db", serving=False)]
        ),
    )
    assert web_routes(census, LOCAL_ID)[0].addresses is before.addresses
    # Each of these changes alters the routes, with the same result as a full rebuild.
    others = [
        dataclasses.replace(remote, serving=False),
        with_ip("10.0.0.9", remote),
        dataclasses.replace(remote, host_health=MemberHealth.DEAD),
        dataclasses.replace(remote, web=None),
    ]
    for other in (
        *others,
        dataclasses.replace(remote, web=replace(SHOP, port=1)),
        dataclasses.replace(remote, web=replace(SHOP, paths=("/", "/api"))),
    ):
        assert (
            web_routes(update_census(census, index_members([other])), LOCAL_ID)
            == web_routes(build_census([local, other]), LOCAL_ID)
            != [before]
        )
    assert (
        # Mapping both members to None removes them.
        web_routes(update_census(census, dict.fromkeys(index_members([local, remote]))), LOCAL_ID)
        == []
    )


TABLES = (None, SHOP, replace(SHOP, port=1), replace(SHOP, paths=("/", "/api")))
CHANGES = st.tuples(
    st.sampled_from((ME, PEER, THIRD)),
    st.sampled_from(TABLES),
    st.booleans(),
    st.sampled_from(MemberHealth),
)


@given(st.lists(CHANGES, max_size=12))
def test_incremental_routes_match_a_full_rebuild(
    changes: list[tuple[Any, WebTable | None, bool, MemberHealth]],
) -> None:
    """Earlier snapshots must stay correct too, because files may still be rendered from them."""
    history = [Census()]
    for key, table, serving, host_health in changes:
        changed = with_ip(
            f"10.0.0.{key.id[0]}", member(key, web=table, serving=serving, host_health=host_health)
        )
        history.append(update_census(history[-1], index_members([changed])))
        web_routes(history[-1], LOCAL_ID)
    for census in history:
        assert web_routes(census, LOCAL_ID) == web_routes(
            build_census(chain(*census.groups.values())), LOCAL_ID
        )


def test_a_restart_of_the_only_member_changes_nothing() -> None:
    """Otherwise, each restart would reload the reverse proxy."""
    assert list_routes(member(ME, web=SHOP)) == list_routes(member(ME, web=SHOP, serving=False))


def test_routes_are_ordered_by_exact_domain_then_longest_path() -> None:
    members = [
        member(ME, "a-all", web=WebTable(("*",), ("/", "/long/path"), port=1)),
        member(ME, "b-wild", web=WebTable(("*.example.org",), ("/", "/api/v1"), port=2)),
        member(ME, "c-shop", web=WebTable(("shop.example.org", "www.example.org"), port=3)),
        member(ME, "d-api", web=WebTable(("shop.example.org",), ("/api",), port=4)),
    ]
    assert [
        (domains, path, addresses[0].rpartition(":")[2])
        for domains, path, addresses in list_routes(*members)
    ] == [
        ("shop.example.org", "/api", "4"),
        ("shop.example.org www.example.org", "/", "3"),
        ("*.example.org", "/api/v1", "2"),
        ("*.example.org", "/", "2"),
        ("*", "/long/path", "1"),
        ("*", "/", "1"),
    ]


def test_new_domain_routes_only_to_members_that_declare_it() -> None:
    """A new configuration reaches a group in batches."""
    new = with_ip(
        "10.0.0.2", member(PEER, web=WebTable(("shop.example.org", "new.example.org"), port=8080))
    )
    assert list_routes(member(ME, web=SHOP), new) == [
        ("new.example.org", "/", ["10.0.0.2:8080"]),
        ("shop.example.org", "/", ["127.0.0.1:8080", "10.0.0.2:8080"]),
    ]


def test_conflicting_claim_goes_to_the_alphabetically_first_group() -> None:
    """All hosts must choose the same group."""
    routes = list_routes(
        member(ME, "blog", web=replace(SHOP, port=1)), member(ME, "shop", web=replace(SHOP, port=2))
    )
    assert routes == [("shop.example.org", "/", ["127.0.0.1:1"])]


def test_conflicting_claim_warning_names_the_winning_group() -> None:
    census = build_census([member(ME, "blog", web=SHOP), member(PEER, "shop", web=SHOP)])
    assert describe_shared_claims(census, "shop.default", SHOP) == [
        "shop.example.org/ is also claimed by blog.default: requests go to blog.default"
    ]
    assert (
        describe_shared_claims(census, "shop.default", WebTable(("shop.example.org",), ("/api",)))
        == []
    )


def test_services_without_a_web_table_have_no_routes() -> None:
    assert list_routes(member(ME), member(PEER, "db")) == []
    assert list_certifiable_domains(Census()) == []


def test_certificates_exclude_ip_addresses_and_the_catch_all() -> None:
    census = build_census(
        [
            member(ME, web=WebTable(("b.org", "*.b.org", "*", "10.0.0.1"))),
            member(PEER, "blog", web=WebTable(("a.org", "b.org"))),
        ]
    )
    assert list_certifiable_domains(census) == ["*.b.org", "a.org", "b.org"]


def test_requests_wait_instead_of_going_to_a_member_that_is_being_stopped() -> None:
    stopping = dataclasses.replace(member(ME, web=SHOP, serving=False), state="stopping")
    assert list_routes(stopping) == [("shop.example.org", "/", [])]
    assert list_routes(dataclasses.replace(stopping, state="draining")) == [
        ("shop.example.org", "/", [])
    ]
    # With an explicit drain period, the process is expected to keep responding.
    draining = dataclasses.replace(stopping, state="draining", drain_s=10.0)
    assert list_routes(draining) == [("shop.example.org", "/", ["127.0.0.1:8080"])]
