"""Which requests go to which members."""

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

HERE = ME.id.hex()
SHOP = WebTable(("shop.example.org",), port=8080)


def at(ip: str, found: GroupMember) -> GroupMember:
    return dataclasses.replace(found, sys=dataclasses.replace(found.sys, ip=ip))


def served(*members: GroupMember) -> list[tuple[str, str, list[str]]]:
    return [
        (" ".join(route.domains), route.path, list(route.addresses))
        for route in web_routes(build_census(members), HERE)
    ]


def test_the_member_of_this_host_comes_first() -> None:
    here, there = member(ME, web=SHOP), at("10.0.0.2", member(PEER, web=SHOP))
    assert served(there, here) == [("shop.example.org", "/", ["127.0.0.1:8080", "10.0.0.2:8080"])]
    (route,) = web_routes(build_census([there]), HERE)
    assert (route.addresses, route.local) == (("10.0.0.2:8080",), False)


def test_an_unhealthy_member_gets_requests_only_if_no_other_one_serves() -> None:
    here, there = member(ME, web=SHOP, serving=False), at("fd00::2", member(PEER, web=SHOP))
    assert served(here, there) == [("shop.example.org", "/", ["[fd00::2]:8080"])]
    assert served(here, dataclasses.replace(there, serving=False)) == [
        ("shop.example.org", "/", ["127.0.0.1:8080", "[fd00::2]:8080"])
    ]


def test_members_of_lost_hosts_are_kept_only_while_there_are_no_others() -> None:
    """Requests wait for them, rather than meet an unknown domain."""
    lost = at("10.0.0.3", member(THIRD, web=SHOP, host_health=MemberHealth.DEAD))
    assert served(lost, member(ME, web=SHOP, serving=False)) == [
        ("shop.example.org", "/", ["127.0.0.1:8080"])
    ]
    assert served(lost) == [("shop.example.org", "/", ["10.0.0.3:8080"])]
    assert served(dataclasses.replace(lost, host_health=MemberHealth.DEPARTED)) == []


def test_a_lost_host_keeps_no_domain_from_another_group() -> None:
    """The domain has moved from `api` to `web` while that host was down."""
    lost = at("10.0.0.3", member(THIRD, "api", web=SHOP, host_health=MemberHealth.DEAD))
    for former in (lost, dataclasses.replace(lost, host_health=MemberHealth.DEPARTED)):
        assert served(former, member(ME, web=SHOP)) == [
            ("shop.example.org", "/", ["127.0.0.1:8080"])
        ]


def test_the_routes_of_a_group_are_made_again_only_when_a_destination_changes() -> None:
    here, there = member(ME, web=SHOP), at("10.0.0.2", member(PEER, web=SHOP))
    census = build_census([here, there, member(PEER, "db")])
    (before,) = web_routes(census, HERE)
    census = update_census(
        census,
        index_members(
            [dataclasses.replace(there, health="warning"), member(PEER, "db", serving=False)]
        ),
    )
    assert web_routes(census, HERE)[0].addresses is before.addresses
    others = [
        dataclasses.replace(there, serving=False),
        at("10.0.0.9", there),
        dataclasses.replace(there, host_health=MemberHealth.DEAD),
        dataclasses.replace(there, web=None),
    ]
    for other in (
        *others,
        dataclasses.replace(there, web=replace(SHOP, port=1)),
        dataclasses.replace(there, web=replace(SHOP, paths=("/", "/api"))),
    ):
        assert (
            web_routes(update_census(census, index_members([other])), HERE)
            == web_routes(build_census([here, other]), HERE)
            != [before]
        )
    assert (
        web_routes(update_census(census, dict.fromkeys(index_members([here, there]))), HERE) == []
    )


TABLES = (None, SHOP, replace(SHOP, port=1), replace(SHOP, paths=("/", "/api")))
CHANGES = st.tuples(
    st.sampled_from((ME, PEER, THIRD)),
    st.sampled_from(TABLES),
    st.booleans(),
    st.sampled_from(MemberHealth),
)


@given(st.lists(CHANGES, max_size=12))
def test_routes_that_follow_changes_are_those_of_a_new_census(
    changes: list[tuple[Any, WebTable | None, bool, MemberHealth]],
) -> None:
    """Also those of an earlier census, from which files may still be rendered."""
    history = [Census()]
    for key, table, serving, presence in changes:
        changed = at(
            f"10.0.0.{key.id[0]}", member(key, web=table, serving=serving, host_health=presence)
        )
        history.append(update_census(history[-1], index_members([changed])))
        web_routes(history[-1], HERE)
    for census in history:
        assert web_routes(census, HERE) == web_routes(
            build_census(chain(*census.groups.values())), HERE
        )


def test_a_restart_of_the_only_member_changes_nothing() -> None:
    """Otherwise each restart would reload the web server."""
    assert served(member(ME, web=SHOP)) == served(member(ME, web=SHOP, serving=False))


def test_the_exact_domain_and_then_the_longest_path_decide() -> None:
    members = [
        member(ME, "a-all", web=WebTable(("*",), ("/", "/long/path"), 1)),
        member(ME, "b-wild", web=WebTable(("*.example.org",), ("/", "/api/v1"), 2)),
        member(ME, "c-shop", web=WebTable(("shop.example.org", "www.example.org"), port=3)),
        member(ME, "d-api", web=WebTable(("shop.example.org",), ("/api",), 4)),
    ]
    assert [
        (domains, path, addresses[0].rpartition(":")[2])
        for domains, path, addresses in served(*members)
    ] == [
        ("shop.example.org", "/api", "4"),
        ("shop.example.org www.example.org", "/", "3"),
        ("*.example.org", "/api/v1", "2"),
        ("*.example.org", "/", "2"),
        ("*", "/long/path", "1"),
        ("*", "/", "1"),
    ]


def test_a_domain_that_only_some_members_know_yet_goes_to_these() -> None:
    """A new configuration reaches a group in batches."""
    new = at(
        "10.0.0.2", member(PEER, web=WebTable(("shop.example.org", "new.example.org"), port=8080))
    )
    assert served(member(ME, web=SHOP), new) == [
        ("new.example.org", "/", ["10.0.0.2:8080"]),
        ("shop.example.org", "/", ["127.0.0.1:8080", "10.0.0.2:8080"]),
    ]


def test_of_two_groups_with_the_same_domain_and_path_the_first_by_name_gets_the_requests() -> None:
    """On all hosts the same one."""
    found = served(
        member(ME, "blog", web=replace(SHOP, port=1)), member(ME, "shop", web=replace(SHOP, port=2))
    )
    assert found == [("shop.example.org", "/", ["127.0.0.1:1"])]


def test_a_domain_of_two_groups_is_named_with_the_one_that_gets_the_requests() -> None:
    census = build_census([member(ME, "blog", web=SHOP), member(PEER, "shop", web=SHOP)])
    assert describe_shared_claims(census, "shop.default", SHOP) == [
        "shop.example.org/ is also claimed by blog.default: requests go to blog.default"
    ]
    assert (
        describe_shared_claims(census, "shop.default", WebTable(("shop.example.org",), ("/api",)))
        == []
    )


def test_services_without_a_web_table_have_no_routes() -> None:
    assert served(member(ME), member(PEER, "db")) == []
    assert list_certifiable_domains(Census()) == []


def test_certificates_are_for_all_domains_with_a_name() -> None:
    census = build_census(
        [
            member(ME, web=WebTable(("b.org", "*.b.org", "*", "10.0.0.1"))),
            member(PEER, "blog", web=WebTable(("a.org", "b.org"))),
        ]
    )
    assert list_certifiable_domains(census) == ["*.b.org", "a.org", "b.org"]


def test_requests_wait_instead_of_going_to_a_member_that_is_being_stopped() -> None:
    stopping = dataclasses.replace(member(ME, web=SHOP, serving=False), state="stopping")
    assert served(stopping) == [("shop.example.org", "/", [])]
    assert served(dataclasses.replace(stopping, state="draining")) == [
        ("shop.example.org", "/", [])
    ]
    draining = dataclasses.replace(stopping, state="draining", drain_s=10.0)
    assert served(draining) == [("shop.example.org", "/", ["127.0.0.1:8080"])]
