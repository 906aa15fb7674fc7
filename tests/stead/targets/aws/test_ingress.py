"""The comparison of ingress rules, with responses in the forms that only the real EC2 has."""

import pytest

from stead.aws.template.elements import attribute, resource
from stead.targets.aws.core.ingress_drift import compare_groups

PORTS = {"IpProtocol": "tcp", "FromPort": 80, "ToPort": 80}
HOSTS = attribute("GroupId", "Hosts")
TEMPLATE = {
    "Resources": {
        "Hosts": resource(
            "EC2::SecurityGroup", {"SecurityGroupIngress": [PORTS | {"CidrIp": "10.0.0.0/8"}]}
        ),
        "Peers": resource(
            "EC2::SecurityGroupIngress", PORTS | {"GroupId": HOSTS, "SourceSecurityGroupId": HOSTS}
        ),
    }
}
MERGED = PORTS | {
    "IpRanges": [{"CidrIp": "10.0.0.0/8", "Description": "edited"}],
    "UserIdGroupPairs": [{"GroupId": "sg-1", "UserId": "123456789012"}],
}


def compare(*rules):
    groups = [{"GroupId": "sg-1", "IpPermissions": list(rules)}]
    return list(compare_groups(TEMPLATE, {"Hosts": "sg-1"}, groups))


def test_rules_that_ec2_has_merged_are_equal():
    assert compare(MERGED) == []


@pytest.mark.parametrize(
    ("rule", "source"),
    [
        (PORTS | {"Ipv6Ranges": [{"CidrIpv6": "::/0"}]}, "::/0"),
        (PORTS | {"PrefixListIds": [{"PrefixListId": "pl-1"}]}, "pl-1"),
        ({"IpProtocol": "-1", "UserIdGroupPairs": [{"GroupId": "sg-2"}]}, "sg-2"),
        ({"IpProtocol": "50", "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}, "0.0.0.0/0"),
    ],
)
def test_an_added_rule_is_named_by_its_source(rule, source):
    (difference,) = compare(MERGED, rule)
    assert source in difference


def test_a_missing_source_is_named():
    (difference,) = compare(MERGED | {"IpRanges": []})
    assert "10.0.0.0/8" in difference


def test_a_deleted_group_is_named():
    (difference,) = compare_groups(TEMPLATE, {"Hosts": "sg-1"}, [])
    assert "sg-1" in difference
