"""Tests for detecting security group rules that block the gossip port between hosts."""

import pytest

from stead.aws.doctor.core.ring_rules import RingHost, find_blocked_hosts

HOST = RingHost(
    instance_id="i-1", addresses=("10.0.0.5", "2001:db8::5"), security_groups=("sg-hosts",)
)
PORT = {"FromPort": 9638, "ToPort": 9638}


@pytest.mark.parametrize(
    ("rules", "blocked_protocols"),
    [
        ([], {"tcp", "udp"}),
        ([{"IpProtocol": "tcp", **PORT, "UserIdGroupPairs": [{"GroupId": "sg-hosts"}]}], {"udp"}),
        ([{"IpProtocol": "-1", "UserIdGroupPairs": [{"GroupId": "sg-hosts"}]}], set()),
        ([{"IpProtocol": "-1", "UserIdGroupPairs": [{"GroupId": "sg-other"}]}], {"tcp", "udp"}),
        (
            [
                {
                    "IpProtocol": "udp",
                    "FromPort": 0,
                    "ToPort": 65535,
                    "IpRanges": [{"CidrIp": "10.0.0.0/8"}],
                }
            ],
            {"tcp"},
        ),
        (
            [
                {
                    "IpProtocol": "udp",
                    "FromPort": 1,
                    "ToPort": 9637,
                    "IpRanges": [{"CidrIp": "0.0.0.0/0"}],
                }
            ],
            {"tcp", "udp"},
        ),
        ([{"IpProtocol": "-1", "Ipv6Ranges": [{"CidrIpv6": "2001:db8::/32"}]}], set()),
        # The contents of a prefix list are unknown, so it is assumed to allow the host.
        ([{"IpProtocol": "-1", "PrefixListIds": [{"PrefixListId": "pl-1"}]}], set()),
    ],
)
def test_protocols_without_a_matching_ingress_rule_are_reported_as_blocked(
    rules, blocked_protocols
):
    """Gossip needs port 9638 over both TCP and UDP. In a rule, protocol "-1" means all traffic."""
    assert set(find_blocked_hosts(rules, [HOST])) == blocked_protocols
    assert find_blocked_hosts(rules, []) == {}  # Without peers, nothing is blocked.
