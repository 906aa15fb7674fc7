"""Compare the ingress rules of a stack's security groups with those of its template.

A missing rule cuts hosts off, and an added one opens what the fleet file keeps closed.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec import Struct

from stead.aws.template.elements import Template
from stead.targets.aws.core.role_drift import Row
from steadlib.listing import summarize_names

GROUP_TYPE: Final = "AWS::EC2::SecurityGroup"
RULE_TYPE: Final = "AWS::EC2::SecurityGroupIngress"
ANY_PROTOCOL: Final = "-1"
# EC2 merges the rules for the same ports. Each kind of source has its list, and its key in an item.
SOURCE_KEYS: Final = {
    "IpRanges": "CidrIp",
    "Ipv6Ranges": "CidrIpv6",
    "PrefixListIds": "PrefixListId",
    "UserIdGroupPairs": "GroupId",
}


class Rule(Struct, frozen=True):
    """The traffic that a security group admits from one network or group."""

    protocol: str
    first_port: int | None
    last_port: int | None
    source: str

    def __str__(self) -> str:
        if self.protocol == ANY_PROTOCOL:
            return f"all traffic from {self.source}"
        if self.first_port is None:
            return f"protocol {self.protocol} from {self.source}"
        last = "" if self.last_port == self.first_port else f"-{self.last_port}"
        return f"{self.protocol} {self.first_port}{last} from {self.source}"


def compare_groups(
    template: Template, group_ids: Mapping[str, str], groups: Sequence[Row]
) -> Iterator[str]:
    """Yield each difference. `group_ids` has the ID of each group by its logical ID."""
    found = {group["GroupId"]: set(_list_found_rules(group)) for group in groups}
    for name, group_id in sorted(group_ids.items()):
        subject = f"the security group {group_id} ({name})"
        if group_id not in found:
            yield f"{subject} does not exist"
            continue
        declared = set(_list_declared_rules(template, name, group_ids))
        if missing := declared - found[group_id]:
            yield f"{subject} does not admit {summarize_names(sorted(map(str, missing)))}"
        if added := found[group_id] - declared:
            yield f"{subject} also admits {summarize_names(sorted(map(str, added)))}"


def list_group_names(template: Template) -> list[str]:
    """Return the logical IDs of a template's security groups."""
    return [name for name, item in template["Resources"].items() if item["Type"] == GROUP_TYPE]


def _list_declared_rules(
    template: Template, name: str, group_ids: Mapping[str, str]
) -> Iterator[Rule]:
    """Yield a group's own rules, and those that are separate resources."""
    resources = template["Resources"]
    own_rules = resources[name]["Properties"].get("SecurityGroupIngress", ())
    separate_rules = [
        item["Properties"]
        for item in resources.values()
        if item["Type"] == RULE_TYPE and _read_name(item["Properties"]["GroupId"]) == name
    ]
    for rule in (*own_rules, *separate_rules):
        source = rule.get("CidrIp") or group_ids[_read_name(rule["SourceSecurityGroupId"])]
        yield Rule(rule["IpProtocol"], rule["FromPort"], rule["ToPort"], source)


def _read_name(attribute: Mapping[str, Any]) -> str:
    """Return the logical ID in a template's reference to the ID of a group."""
    return str(attribute["Fn::GetAtt"][0])


def _list_found_rules(group: Row) -> Iterator[Rule]:
    for row in group["IpPermissions"]:
        for list_key, item_key in SOURCE_KEYS.items():
            for item in row.get(list_key, ()):
                yield Rule(
                    row["IpProtocol"], row.get("FromPort"), row.get("ToPort"), item[item_key]
                )
