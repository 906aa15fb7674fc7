"""Tests of the symptoms reported for broken tunnels between hosts and for firewall rejections."""

import dataclasses

import pytest
from msgspec.structs import replace

from supervisor.features.private_network.rules import Link, LinkFault
from supervisor.features.projects.core import network_problems
from supervisor.fleet.core.project_record import Member, Record
from supervisor.model.groups.exposure import Rejection
from supervisor.model.spec.format import read_spec
from supervisor.model.verdict import Level

# The project has hosts 1 to 3, and the check runs on host 1.
RECORD = Record(hosts={n: Member(login=f"deploy@web{n}", member_id=n) for n in "123"})
CHECK = network_problems.NetworkCheck(
    service="shop", record=RECORD, member_id="1", hostname="one", now=0
)
# The link to host 2 works, but not through its preferred address.
FALLBACK = LinkFault("2", Link("10.0.0.2", "up", preferred="192.0.2.2"))
SHOP = read_spec('ident = "shop/shop"\nisolate = true', subject="spec")


@pytest.mark.parametrize("link", [None, Link(state="unreachable"), Link(state="mtu")])
def test_both_ends_of_a_broken_link_report_one_failure(link: Link | None) -> None:
    (near,) = CHECK.check_links([FALLBACK, LinkFault("3", link)], port=9639)
    (far,) = replace(CHECK, member_id="3", hostname="three").check_links(
        [LinkFault("1", link)], port=9639
    )
    assert (near.topic, near.level) == (network_problems.BROKEN_TUNNEL_TOPIC, Level.FAILED)
    assert near.key == far.key
    assert {"web1", "web3"} <= set(near.failure.reason.split())


def test_a_fallback_is_a_risk_and_a_link_of_another_project_is_ignored() -> None:
    (symptom,) = CHECK.check_links([LinkFault(member_id="9", link=None), FALLBACK], port=9639)
    assert (symptom.topic, symptom.level) == (network_problems.TUNNEL_FALLBACK_TOPIC, Level.AT_RISK)


def test_rejected_metadata_requests_are_reported_only_without_an_aws_role() -> None:
    rejections = [Rejection("169.254.169.254", 80, is_to_metadata=True)]
    (symptom,) = CHECK.check_rejections(SHOP, rejections)
    assert (symptom.topic, symptom.level) == (
        network_problems.REJECTED_METADATA_TOPIC,
        Level.AT_RISK,
    )
    assert not list(CHECK.check_rejections(dataclasses.replace(SHOP, aws_role="arn"), rejections))


def test_suggested_command_for_a_database_keeps_the_application_allowed() -> None:
    text = 'ident = "shop/shop-redis"\nisolate = true\npublish = ["shop.default"]'
    (symptom,) = CHECK.check_rejections(read_spec(text, subject="spec"), [Rejection("::1", 6379)])
    assert symptom.level is Level.AT_RISK
    assert symptom.next_step.endswith("--publish shop.default --publish ::1")
