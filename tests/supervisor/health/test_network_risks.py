"""Rejected connections and detours of the tunnel are notices about a project."""

import dataclasses

from supervisor.fleet.core.apply_outcome import Kind
from supervisor.health import network_risks
from supervisor.model.groups.exposure import Rejection
from supervisor.model.spec.format import read_spec
from supervisor.service.protection import Detour

SHOP = read_spec('ident = "shop/shop"\nisolate = true', subject="spec")


def test_a_detour_to_a_host_of_another_project_is_ignored() -> None:
    detours = [Detour(member_id, "10.0.0.2", "192.0.2.2") for member_id in "29"]
    (finding,) = network_risks.describe_detours(detours, {"2": "web2"}, port=9639)
    assert (finding.kind, finding.topic) == (Kind.NOTICE, network_risks.TUNNEL_FALLBACK_TOPIC)


def test_rejected_metadata_requests_are_reported_only_without_an_aws_role() -> None:
    rejections = [Rejection("169.254.169.254", 80, is_to_metadata=True)]
    (finding,) = network_risks.describe_rejections(SHOP, rejections, is_application=True)
    assert (finding.kind, finding.topic) == (Kind.NOTICE, network_risks.REJECTED_METADATA_TOPIC)
    with_role = dataclasses.replace(SHOP, aws_role="arn")
    assert not list(network_risks.describe_rejections(with_role, rejections, is_application=True))


def test_a_rejected_client_of_a_database_is_sent_to_the_tunnel() -> None:
    spec = read_spec('ident = "shop/shop-redis"\nisolate = true', subject="spec")
    rejections = [Rejection("::1", 6379)]
    (finding,) = network_risks.describe_rejections(spec, rejections, is_application=False)
    assert finding.next_step.endswith("stead database tunnel --server redis")
