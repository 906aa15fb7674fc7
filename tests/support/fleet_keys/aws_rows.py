"""The keys of the `aws` tables. The observers read the emulated account.

Its instances are only records, so there is no ring: only `apply` runs, and nothing is removed by
hand.
"""

import json
from unittest.mock import ANY

from tests.support.fleet_keys.row import AN_AMOUNT, REQUIRED, Meaningless, Row

ACCOUNT, STRANGER = "123456789012", "999999999999"
ARNS = FIRST, SECOND = [f"arn:aws:iam::{ACCOUNT}:role/{name}" for name in ("uploads", "mail")]
NO_RING = Meaningless("not tested, because the emulated instances run no ring")


def list_instances(stage):
    return stage.account.list_instances("WebHostScaling")


def read_launch_setting(read):
    return lambda stage: {read(instance.settings) for instance in list_instances(stage)}


def read_property(kind, read):
    """Return the observer of a value in all resources of a type."""
    return lambda stage: [read(row.properties) for row in stage.account.cloud.list_resources(kind)]


def count_instances(stage):
    return len(list_instances(stage))


def list_assumable_roles(stage):
    policies = json.dumps(
        [read_property(kind, dict)(stage) for kind in ("IAM::Role", "IAM::Policy")]
    )
    return [arn for arn in ARNS if arn in policies]


def list_volume_sizes(stage):
    return sorted({volume.size_gib for volume in stage.account.cloud.volumes.values()})


def count_generations(stage):
    """Return how many instances the role, which has one at a time, has had."""
    instances = stage.account.cloud.instances.values()
    return sum(item.tags["aws:cloudformation:logical-id"] == "WebHostScaling" for item in instances)


def recreate(stage):
    """Run `stead down` before each apply, because the key cannot change in a running fleet."""
    stage.is_recreated = True


def declare(key, **fields):
    return Row(key=key, undo=NO_RING, **{"dangling": AN_AMOUNT, **fields})


ROWS = [
    declare(
        "fleet.aws.account",
        observe=count_instances,
        unset=REQUIRED,
        values=[(ACCOUNT, 1), (ACCOUNT, 1)],
        dangling=[STRANGER],
    ),
    declare(
        "role.aws.account",
        observe=count_instances,
        unset=1,
        values=[(ACCOUNT, 1), (ACCOUNT, 1)],
        dangling=[STRANGER],
    ),
    declare(
        "fleet.aws.region",
        observe=lambda stage: {instance.zone[:-1] for instance in list_instances(stage)},
        unset={"eu-west-1"},
        values=[("eu-west-1", {"eu-west-1"}), ("eu-west-1", {"eu-west-1"})],
        dangling=["atlantis"],
    ),
    declare(
        "fleet.aws.image",
        observe=read_launch_setting(lambda settings: "ubuntu" in settings["ImageId"]),
        unset={False},
        values=[("ubuntu", {True}), ("amazon-linux", {False})],
        dangling=["plan9"],
    ),
    declare(
        "fleet.aws.zones",
        file="role.web.aws.hosts = 3",
        prepare=recreate,
        observe=lambda stage: len({instance.zone for instance in list_instances(stage)}),
        unset=3,
        values=[(2, 2), (3, 3)],
    ),
    declare(
        "fleet.aws.nat_gateways",
        prepare=recreate,
        observe=lambda stage: len(stage.account.cloud.list_resources("EC2::NatGateway")),
        unset=0,
        values=[(1, 1), (2, 2)],
    ),
    declare(
        "fleet.aws.generation",
        observe=count_generations,
        unset=ANY,  # Returning to the first generation is one more replacement.
        values=[(2, 2), (3, 3)],
    ),
    declare("role.aws.hosts", observe=count_instances, unset=3, values=[(1, 1), (2, 2)]),
    declare(
        "role.aws.instance_type",
        observe=read_launch_setting(lambda settings: settings["InstanceType"]),
        unset={"t3.small"},
        values=[("t3.medium", {"t3.medium"}), ("t3.large", {"t3.large"})],
        dangling=["colossal"],  # The emulator launches any type whose name has the right form.
    ),
    declare(
        "role.aws.iam_role",
        observe=read_property("IAM::InstanceProfile", lambda profile: profile["Roles"]),
        unset=[["stead.shop.web"]],
        values=[("first", [["first"]]), ("second", [["second"]])],
        dangling=Meaningless("the stack creates the role that the key names"),
    ),
    declare(
        "role.aws.service_roles",
        observe=list_assumable_roles,
        unset=[],
        values=[([FIRST], [FIRST]), ([SECOND], [SECOND])],
        dangling=[["uploads"]],
    ),
    declare(
        "role.aws.disk_gib",
        observe=read_launch_setting(
            lambda settings: int(settings["BlockDeviceMappings"][0]["Ebs"]["VolumeSize"])
        ),
        unset={20},
        values=[(30, {30}), (40, {40})],
    ),
    declare(
        "role.aws.volume_gib",
        observe=list_volume_sizes,
        unset=ANY,  # A volume has data, so it stays.
        values=[(30, [30]), (40, [40])],
    ),
    declare(
        "role.aws.scale_cpu",
        observe=read_property(
            "AutoScaling::ScalingPolicy",
            lambda policy: int(policy["TargetTrackingConfiguration"]["TargetValue"]),
        ),
        unset=[],
        values=[(50, [50]), (70, [70])],
    ),
    declare(
        "role.aws.warm_pool",
        observe=read_property("AutoScaling::WarmPool", lambda pool: int(pool["MinSize"])),
        unset=[],
        values=[(1, [1]), (2, [2])],
    ),
    declare(
        "role.aws.max_age_days",
        observe=read_property(
            "AutoScaling::AutoScalingGroup",
            lambda group: int(group.get("MaxInstanceLifetime", 0)) // 86_400,
        ),
        unset=[0],
        values=[(7, [7]), (30, [30])],
    ),
]
