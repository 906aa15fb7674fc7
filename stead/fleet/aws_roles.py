"""Parse the `aws` tables of a fleet file's roles: an IAM identity and an Auto Scaling group."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from steadlib.errors import FormatError
from steadlib.fields import Fields
from supervisor.model.spec.spec import ROLE_ARN

# These settings override the options of `stead aws template`, and have the same limits.
NUMBER_LIMITS: Final = {"hosts": 1024, "scale_cpu": 100, "warm_pool": 1024, "max_age_days": 365}
AWS_KEYS: Final = ("account", "iam_role", "instance_type", "service_roles", *NUMBER_LIMITS)
ACCOUNT: Final = re.compile(r"[0-9]{12}")
IAM_ROLE: Final = re.compile(r"[\w+=,.@-]{1,64}", re.ASCII)
INSTANCE_TYPE: Final = re.compile(r"[a-z][a-z0-9-]*\.[a-z0-9-]+")


class AwsRole(Struct, frozen=True, kw_only=True):
    """A role that the instances with an IAM role hold."""

    name: str
    account: str
    iam_role: str
    instance_type: str = ""
    numbers: Mapping[str, int] = {}  # The keys of NUMBER_LIMITS that the file sets.
    service_roles: tuple[str, ...] = ()  # The ARNs that its hosts may assume for services.

    @property
    def id_prefix(self) -> str:
        """The first word of the role's logical IDs in a template, such as `Web` in `WebHosts`."""
        return re.sub("[-_]", "", self.name).capitalize()


def parse_aws_role(name: str, table: Fields, ring: str, others: Mapping[str, AwsRole]) -> AwsRole:
    if not ring:
        raise FormatError(table.subject, "needs the ring's name", next="set name in [fleet]")
    account = table.table.get("account")
    if not isinstance(account, str) or not ACCOUNT.fullmatch(account):
        raise table.build_type_error("account", 'an account ID in quotes, such as "123456789012"')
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
