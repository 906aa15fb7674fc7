"""Parse the selector in `--join ec2:…`.

A selector specifies which instances to find, which regions and accounts to search, and how to reach
the instances:

    ec2:tag:ring=prod                instances with this tag in this host's region and account
    ec2:tag:ring=prod,tag:env=live   instances with both tags
    ec2:asg                          this instance's Auto Scaling group
    ec2:asg:NAME                     the named Auto Scaling group
    ec2:tag:ring=prod,region=eu-west-1,region=us-east-1,address=public,port=9638
    ec2:tag:ring=prod,role=arn:aws:iam::123456789012:role/stead

`region` and `role` may be repeated. `external-id` is used when assuming the roles. Tag values may
contain the wildcards `*` and `?`, as in AWS filters.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from enum import StrEnum
from typing import Final

from msgspec import Struct

from steadlib.errors import UsageError
from supervisor.gossip.discovery.source import DEFAULT_PORT, truncate

# AWS sets this tag on every instance in an Auto Scaling group. Users cannot set tags that start
# with `aws:`.
GROUP_TAG: Final = "aws:autoscaling:groupName"
EXAMPLE: Final = (
    "use a selector such as --join ec2:tag:ring=prod, ec2:asg or "
    "ec2:tag:ring=prod,region=eu-west-1,address=public"
)
# Matches a region such as eu-west-1.
REGION_PATTERN: Final = re.compile(r"[a-z]{2,8}(-[a-z]+)+-[0-9]{1,2}")
# Matches an ARN such as arn:aws:iam::123456789012:role/stead.
ROLE_ARN_PATTERN: Final = re.compile(
    r"arn:aws[a-z-]*:iam::(?P<account>[0-9]{12}):role/[\w+=,.@/-]+", re.ASCII
)


class AddressKind(StrEnum):
    """The kind of address used to reach an instance."""

    PRIVATE = "private"  # The private IPv4 address, or the IPv6 address in an IPv6-only subnet.
    PUBLIC = "public"  # The public IPv4 address.
    IPV6 = "ipv6"


class Selector(Struct, frozen=True, kw_only=True):
    """A parsed selector, which matches the instances that have all of its `tags`.

    If `own_group` is true, the instances must also be in this instance's Auto Scaling group. An
    empty region or role stands for this host's own.
    """

    tags: tuple[tuple[str, str], ...] = ()
    own_group: bool = False
    regions: tuple[str, ...] = ("",)
    roles: tuple[str, ...] = ("",)
    external_id: str = ""
    address: AddressKind = AddressKind.PRIVATE
    port: int = DEFAULT_PORT

    def build_filters(self, group: str = "") -> list[dict[str, str | list[str]]]:
        """Return the DescribeInstances filters, given this host's Auto Scaling `group`."""
        tags = list(self.tags)
        if self.own_group:
            tags.append((GROUP_TAG, group))
        return [{"Name": f"tag:{key}", "Values": [value]} for key, value in tags]


def parse_selector(text: str) -> Selector:
    """Parse the text after `ec2:`, or raise a UsageError that includes an example."""
    tags: list[tuple[str, str]] = []
    own_group = False
    options: dict[str, list[str]] = {}
    for part in (item.strip() for item in text.split(",")):
        name, equals, value = part.partition("=")
        if part == "asg":
            own_group = True
        elif part.startswith("asg:") and part != "asg:":
            tags.append((GROUP_TAG, part.removeprefix("asg:")))
        elif name.startswith("tag:") and name != "tag:" and value:
            tags.append((name.removeprefix("tag:"), value))
        elif name in OPTION_PATTERNS and equals:
            options.setdefault(name, []).append(value)
        else:
            option_forms = ", ".join(f"{option}=…" for option in OPTION_PATTERNS)
            raise _build_usage_error(
                text,
                f"{truncate(part)!r} is not one of tag:KEY=VALUE, asg, asg:NAME, {option_forms}",
            )
    if not tags and not own_group:
        raise _build_usage_error(text, "selects no instances: add a tag or an Auto Scaling group")
    if problem := _find_option_error(options):
        raise _build_usage_error(text, problem)
    return Selector(
        tags=tuple(tags),
        own_group=own_group,
        regions=tuple(dict.fromkeys(options.get("region", [""]))),
        roles=tuple(dict.fromkeys(options.get("role", [""]))),
        external_id=options.get("external-id", [""])[0],
        address=AddressKind(options.get("address", [AddressKind.PRIVATE])[0]),
        port=int(options.get("port", [str(DEFAULT_PORT)])[0]),
    )


def _find_option_error(options: Mapping[str, list[str]]) -> str:
    """Describe the first invalid option, or return an empty string if all are valid."""
    for name, values in options.items():
        if len(values) > 1 and name not in ("region", "role"):
            return f"{name}= is given twice"
        for value in values:
            is_valid = OPTION_PATTERNS[name].fullmatch(value) is not None
            if is_valid and name == "port":
                is_valid = 1 <= int(value) <= 65535
            if not is_valid:
                return f"{name}={truncate(value)} is not {OPTION_DESCRIPTIONS[name]}"
    if "external-id" in options and "role" not in options:
        return "external-id= needs role="
    return ""


OPTION_PATTERNS: Final = {
    "region": REGION_PATTERN,
    "role": ROLE_ARN_PATTERN,
    "external-id": re.compile(r"[\w+=,.@:/-]{2,1224}", re.ASCII),
    "address": re.compile("|".join(AddressKind)),
    "port": re.compile(r"[0-9]{1,5}"),
}
OPTION_DESCRIPTIONS: Final = {
    "region": "a region such as eu-west-1",
    "role": "the ARN of a role, such as arn:aws:iam::123456789012:role/stead",
    "external-id": "a valid external ID",
    "address": f"one of {', '.join(AddressKind)}",
    "port": "a port from 1 to 65535",
}


def _build_usage_error(text: str, cause: str) -> UsageError:
    return UsageError(f"--join ec2:{truncate(text)}", cause, next=EXAMPLE)
