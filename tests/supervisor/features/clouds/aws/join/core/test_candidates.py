"""Tests for choosing which EC2 instances a supervisor contacts when it joins a ring."""

import pytest

from steadlib.limits import DISCOVERY_PEERS_MAX
from supervisor.features.clouds.aws.join.core.candidates import choose_candidates
from supervisor.features.clouds.aws.join.core.selector import AddressKind, Selector

IPV6_INTERFACES = [
    {"Ipv6Addresses": [{"Ipv6Address": "2001:db8:0::7"}], "Attachment": {"DeviceIndex": 0}}
]


def make_instance(state="running", name="i-2", **fields):
    return {
        "InstanceId": name,
        "State": {"Name": state},
        "PrivateIpAddress": "10.0.0.2",
        "Tags": [{"Key": "Name", "Value": "web"}],
        **fields,
    }


@pytest.mark.parametrize(
    ("description", "kind", "address", "reason"),
    [
        (make_instance(), "private", "10.0.0.2", "it is running"),
        (make_instance("pending"), "private", "10.0.0.2", "it is starting"),
        (make_instance(PublicIpAddress="192.0.2.2"), "public", "192.0.2.2", "it is running"),
        (make_instance(NetworkInterfaces=IPV6_INTERFACES), "ipv6", "2001:db8::7", "it is running"),
        (
            make_instance(PrivateIpAddress=None, NetworkInterfaces=IPV6_INTERFACES),
            "private",
            "2001:db8::7",
            "it is running",
        ),
        (make_instance("stopped"), "private", None, "it is stopped"),
        (make_instance("shutting-down"), "private", None, "it is shutting-down"),
        (make_instance(name="i-1"), "private", None, "it is this host"),
        (
            make_instance(),
            "public",
            None,
            "it has no public IPv4 address; use address=private, or assign an address",
        ),
        (
            make_instance(),
            "ipv6",
            None,
            "it has no IPv6 address; use address=private, or assign an address",
        ),
        ({"InstanceId": "i-3"}, "private", None, "it is in an unknown state"),
    ],
)
def test_instance_is_accepted_or_rejected_with_a_reason(description, kind, address, reason):
    """An `address` of None means that the instance is rejected."""
    (candidate,) = choose_candidates(
        [description], Selector(address=AddressKind(kind), port=7), own_id="i-1"
    )
    assert (candidate.accepted, candidate.reason) == (address is not None, reason)
    if address:
        assert candidate.address == (address, 7)


def test_number_of_accepted_candidates_is_limited():
    candidates = choose_candidates(
        [make_instance(name=f"i-{number:05}") for number in range(DISCOVERY_PEERS_MAX + 3)],
        Selector(),
        own_id="",
    )
    assert sum(candidate.accepted for candidate in candidates) == DISCOVERY_PEERS_MAX
    assert candidates[-1].reason == f"only the first {DISCOVERY_PEERS_MAX} are tried"
