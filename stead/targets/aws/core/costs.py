"""Estimate the monthly cost of a fleet from the list prices of US East (N. Virginia)."""

from __future__ import annotations

import re
from typing import Final

from stead.aws.template.options import DEFAULT_INSTANCE_TYPES, DISK_GIB
from stead.aws.template.stack_record import StackSettings
from supervisor.backups.log_rules import FLEET_SAVE_S, SAVE_READS, SAVE_WRITES_AND_LISTS

HOURS: Final = 730
GIB_MONTH: Final = 0.08
ADDRESS_HOUR: Final = 0.005
BALANCER_HOUR: Final = 0.0225
NAT_GATEWAY_HOUR: Final = 0.045
HOSTED_ZONE_MONTH: Final = 0.50
BUCKET_GIB_MONTH: Final = 0.023
BUCKET_WRITE_OR_LIST: Final = 0.005 / 1000
BUCKET_READ: Final = 0.0004 / 1000
# The hourly price of each family's size `large`. The other sizes cost in proportion.
LARGE_HOUR: Final = {
    "t3": 0.0832, "t3a": 0.0752, "t4g": 0.0672,
    "m5": 0.096, "m6i": 0.096, "m6a": 0.0864, "m6g": 0.077, "m7i": 0.1008, "m7g": 0.0816,
    "c5": 0.085, "c6i": 0.085, "c6a": 0.0765, "c6g": 0.068, "c7i": 0.08925, "c7g": 0.0725,
    "r5": 0.126, "r6i": 0.126, "r6a": 0.1134, "r6g": 0.1008, "r7i": 0.1323, "r7g": 0.1071,
}  # fmt: skip
SMALL_SIZES: Final = {"nano": 1 / 16, "micro": 1 / 8, "small": 1 / 4, "medium": 1 / 2, "large": 1}


def find_hourly_price(instance_type: str) -> float | None:
    family, _, size = instance_type.partition(".")
    multiple = re.fullmatch(r"(\d*)xlarge", size)
    factor = 2 * int(multiple[1] or 1) if multiple else SMALL_SIZES.get(size)
    return LARGE_HOUR[family] * factor if family in LARGE_HOUR and factor else None


def estimate_log_archive() -> float:
    """Return the monthly cost of the requests for a database that always has new commits."""
    each_save = SAVE_WRITES_AND_LISTS * BUCKET_WRITE_OR_LIST + SAVE_READS * BUCKET_READ
    return HOURS * 3600 / FLEET_SAVE_S * each_save


def describe_cost(settings: StackSettings, volumes_gib: int) -> str:
    """Describe the cost with the smallest number of hosts, without traffic or stored backups."""
    default_type = DEFAULT_INSTANCE_TYPES[settings.arch]
    types = [default_type] if settings.has_depot else []
    disks_gib = DISK_GIB * len(types)
    addresses = len(types) + settings.nat_gateways + (settings.zones if settings.target else 0)
    for role in settings.roles:
        types += [role.instance_type or default_type] * role.hosts
        disk_count = role.hosts + role.numbers.get("warm_pool", 0)
        disks_gib += disk_count * role.numbers.get("disk_gib", DISK_GIB)
        addresses += 0 if settings.nat_gateways else role.hosts
    hourly = sum(find_hourly_price(name) or 0 for name in types)
    hourly += addresses * ADDRESS_HOUR + settings.nat_gateways * NAT_GATEWAY_HOUR
    hourly += BALANCER_HOUR if settings.target else 0
    monthly = HOURS * hourly + (disks_gib + volumes_gib) * GIB_MONTH
    monthly += HOSTED_ZONE_MONTH if settings.has_depot else 0
    unknown = sorted({name for name in types if find_hourly_price(name) is None})
    text = f"about ${monthly:.0f} a month" + "".join(f" plus {name}" for name in unknown)
    if settings.log_archives:
        requests = len(settings.log_archives) * estimate_log_archive()
        text += f" plus up to ${requests:.0f} for archiving a busy PostgreSQL's log"
    return text
