"""Parse the `aws` tables of a fleet file.

A role's table describes an IAM identity and an Auto Scaling group. The table in [fleet] has what
all roles share.

    [fleet]
    aws = { account = "123456789012", region = "eu-west-1" }

    [role.web]
    aws = { hosts = 2, instance_type = "t3.small" }
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from steadlib.errors import FormatError
from steadlib.fields import Fields
from supervisor.model.spec.spec import ROLE_ARN

# These settings override the options of `stead aws template`, and have the same limits.
NUMBER_LIMITS: Final = {
    "hosts": 1024,
    "scale_cpu": 100,
    "warm_pool": 1024,
    "max_age_days": 365,
    "disk_gib": 2048,  # A larger boot disk needs a GPT partition table.
    "volume_gib": 16_384,
}
DISK_MIN_GIB: Final = 10  # The images take 8 GiB.
DEFAULT_HOSTS: Final = 3
FLEET_AWS_KEYS: Final = ("account", "region", "image", "zones", "nat_gateways", "generation")
IMAGE_NAMES: Final = ("amazon-linux", "ubuntu")
REGION: Final = re.compile(r"[a-z]{2,4}(-[a-z]+)+-[0-9]")
AWS_KEYS: Final = ("account", "iam_role", "instance_type", "service_roles", *NUMBER_LIMITS)
ACCOUNT: Final = re.compile(r"[0-9]{12}")
IAM_ROLE: Final = re.compile(r"[\w+=,.@-]{1,64}", re.ASCII)
INSTANCE_TYPE: Final = re.compile(r"[a-z][a-z0-9-]*\.[a-z0-9-]+")


class AwsSettings(Struct, frozen=True, kw_only=True):
    """The table `aws` of [fleet]. An empty `region` stands for that of the user's AWS settings."""

    account: str = ""
    region: str = ""
    image: str = "amazon-linux"
    zones: int = 3
    nat_gateways: int = 0
    generation: int = 1  # Another number replaces all instances.


class AwsRole(Struct, frozen=True, kw_only=True):
    """A role of the fleet, such as `web`, whose hosts are the instances with one IAM role."""

    name: str
    account: str
    iam_role: str
    instance_type: str = ""
    # The keys of NUMBER_LIMITS that the file sets. While `stead apply` reduces a role, it adds
    # `leaving_hosts`, the number of surplus instances that stay until their services have moved.
    numbers: Mapping[str, int] = {}
    service_roles: tuple[str, ...] = ()  # The ARNs that its hosts may assume for services.

    @property
    def hosts(self) -> int:
        return self.numbers.get("hosts", DEFAULT_HOSTS)

    @property
    def present_hosts(self) -> int:
        """The number of instances that the stack has, including those that are to leave."""
        return self.hosts + self.numbers.get("leaving_hosts", 0)

    @property
    def volume_gib(self) -> int:
        return self.numbers.get("volume_gib", 0)

    @property
    def id_prefix(self) -> str:
        """The first word of the role's logical IDs in a template, such as `Web` in `WebHosts`."""
        return re.sub("[-_]", "", self.name).capitalize()


def parse_aws_settings(table: Fields) -> AwsSettings:
    defaults = AwsSettings()
    zones = table.integer("zones", defaults.zones, minimum=2, maximum=3)
    settings = AwsSettings(
        account=_read_account(table, "") if "account" in table else "",
        region=table.text("region", ""),
        image=table.text("image", defaults.image),
        zones=zones,
        nat_gateways=table.integer("nat_gateways", 0, maximum=zones),
        generation=table.integer("generation", defaults.generation, minimum=1),
    )
    if "region" in table and not REGION.fullmatch(settings.region):
        raise table.build_type_error("region", "a region such as eu-west-1")
    if settings.image not in IMAGE_NAMES:
        raise table.build_type_error("image", " or ".join(IMAGE_NAMES))
    return settings


def _read_account(table: Fields, default: str) -> str:
    account = table.table.get("account", default)
    if not isinstance(account, str) or not ACCOUNT.fullmatch(account):
        raise table.build_type_error("account", 'an account ID in quotes, such as "123456789012"')
    return account


def parse_aws_role(
    name: str, table: Fields, ring: str, others: Mapping[str, AwsRole], default_account: str = ""
) -> AwsRole:
    if not ring:
        raise FormatError(table.subject, "needs the ring's name", next="set name in [fleet]")
    account = _read_account(table, default_account)
    role = AwsRole(
        name=name,
        account=account,
        iam_role=table.text("iam_role", f"stead.{ring}.{name}"),
        instance_type=table.text("instance_type", ""),
        numbers={
            key: table.integer(key, 0, maximum=limit)
            for key, limit in NUMBER_LIMITS.items()
            if key in table
        },
        service_roles=tuple(table.texts("service_roles", ())),
    )
    if not IAM_ROLE.fullmatch(role.iam_role):
        raise table.build_type_error("iam_role", "an IAM role's name of up to 64 characters")
    if "instance_type" in table and not INSTANCE_TYPE.fullmatch(role.instance_type):
        raise table.build_type_error("instance_type", "an instance type such as t3.small")
    if not all(map(ROLE_ARN.fullmatch, role.service_roles)):
        raise table.build_type_error("service_roles", "a list of IAM role ARNs")
    if role.numbers.get("disk_gib", DISK_MIN_GIB) < DISK_MIN_GIB:
        raise table.build_type_error("disk_gib", f"at least {DISK_MIN_GIB}")
    if role.volume_gib and "hosts" not in table:  # The hosts must know how many volumes there are.
        raise FormatError(
            table.subject, "has volume_gib, but no hosts", next="add hosts = 1, 2 or 3"
        )
    if not name[0].isalpha():
        raise FormatError(table.subject, "needs a role that starts with a letter", next="rename it")
    for other in others.values():
        if other.id_prefix == role.id_prefix:
            cause = f"differs from the role {other.name} only in case or punctuation"
            raise FormatError(table.subject, cause, next="rename one of them")
        if (other.account, other.iam_role.lower()) == (account, role.iam_role.lower()):
            cause = f"has the same iam_role as the role {other.name}"
            raise FormatError(table.subject, cause, next="give each role its own")
    return role
