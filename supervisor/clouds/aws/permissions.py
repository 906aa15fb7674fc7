"""The table of permissions in permissions.toml."""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import Final

from hart.toml import loads

FILE: Final = Path(__file__).with_name("permissions.toml")

OPTIONAL: Final = frozenset({"certificates", "checks", "compare", "depot"})  # features that the role of the ring's hosts lacks

WITH_OPTION: Final = {  # services of which a host needs permissions only with an option of the supervisor or of a service
    "elasticloadbalancing": "--load-balancer aws-target-group:…",
    "events": "--notify eventbridge",
    "logs": "--cloudwatch",
}


@cache
def permissions() -> dict[str, dict[str, str]]:
    """Feature → permission, such as `ec2:DescribeInstances` → what for."""
    return loads(FILE.read_text(), thing=FILE.name)
