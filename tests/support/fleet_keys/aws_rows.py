"""The keys of the `aws` tables. The observers read the emulated account.

Its instances are only records, so a ring without problems stands in for theirs.
"""

import json
from unittest.mock import ANY

from stead.aws.template.stack_record import SETTINGS_TAG
from tests.support.fleet_keys.row import AN_AMOUNT, REQUIRED, Meaningless, Row

ACCOUNT, STRANGER = "123456789012", "999999999999"
ARNS = FIRST, SECOND = [f"arn:aws:iam::{ACCOUNT}:role/{name}" for name in ("uploads", "mail")]
GROUP = "WebHostScaling"
ONLY_SELECTS = Meaningless("a running fleet cannot move to another account or region")


def list_instances(stage):
    return stage.account.list_instances(GROUP)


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


def number_generation(stage):
    """Return the number of the running instance's generation, in the order of their first use."""
    instances = stage.account.cloud.instances.values()
    tags = list(dict.fromkeys(item.tags.get(SETTINGS_TAG) for item in instances))
    (instance,) = list_instances(stage)
    return 1 + tags.index(instance.tags[SETTINGS_TAG])


def list_iam_roles(stage):
    """Return the existing roles of the instance profiles."""
    cloud = stage.account.cloud
    profiles = cloud.list_resources("IAM::InstanceProfile")
    names = (name for profile in profiles for name in profile.properties["Roles"])
    return [name for name in names if cloud.find("IAM::Role", name)]


def recreate(stage):
    """Run `stead down` before each apply, because the key cannot change in a running fleet."""
    stage.is_recreated = True


def count_zones(stage):
    return len({instance.zone for instance in list_instances(stage)})


def delete(kind):
    """Return the manual change that deletes all resources of a type."""

    def undo(stage):
        for resource in stage.account.cloud.list_resources(kind):
            stage.account.cloud.resources.remove(resource)

    return undo


def edit(kind, **properties):
    """Return the manual change of all resources of a type."""

    def undo(stage):
        for resource in stage.account.cloud.list_resources(kind):
            resource.properties = resource.properties | properties

    return undo


def keep_one_subnet(stage):
    subnets = stage.account.get_group(GROUP).resource.properties["VPCZoneIdentifier"]
    edit("AutoScaling::AutoScalingGroup", VPCZoneIdentifier=subnets[:1])(stage)


def launch_first_version(stage):
    """Replace the instances with those of the launch template's first version."""
    template = stage.account.get_group(GROUP).resource.properties["LaunchTemplate"]
    edit("AutoScaling::AutoScalingGroup", LaunchTemplate=template | {"Version": "1"})(stage)
    for instance in list_instances(stage):
        stage.account.terminate(instance.id)


def resize_instances(stage):
    for instance in list_instances(stage):
        instance.settings = instance.settings | {"InstanceType": "t3.nano"}


def scale(count):
    return lambda stage: stage.account.scale(GROUP, count)


def declare(key, **fields):
    return Row(key=key, **{"dangling": AN_AMOUNT, **fields})


ROWS = [
    declare(
        "fleet.aws.account",
        observe=count_instances,
        unset=REQUIRED,
        values=[(ACCOUNT, 1), (ACCOUNT, 1)],
        dangling=[STRANGER],
        undo=ONLY_SELECTS,
    ),
    declare(
        "role.aws.account",
        observe=count_instances,
        unset=1,
        values=[(ACCOUNT, 1), (ACCOUNT, 1)],
        dangling=[STRANGER],
        undo=ONLY_SELECTS,
    ),
    declare(
        "fleet.aws.region",
        observe=lambda stage: {instance.zone[:-1] for instance in list_instances(stage)},
        unset={"eu-west-1"},
        values=[("eu-west-1", {"eu-west-1"}), ("eu-west-1", {"eu-west-1"})],
        dangling=["atlantis"],
        undo=ONLY_SELECTS,
    ),
    declare(
        "fleet.aws.image",
        observe=read_launch_setting(lambda settings: "ubuntu" in settings["ImageId"]),
        unset={False},
        values=[("ubuntu", {True}), ("amazon-linux", {False})],
        dangling=["plan9"],
        undo=[launch_first_version],
    ),
    declare(
        "fleet.aws.zones",
        file="role.web.aws.hosts = 3",
        prepare=recreate,
        observe=count_zones,
        unset=3,
        values=[(2, 2), (3, 3)],
        undo=[keep_one_subnet],
    ),
    declare(
        "fleet.aws.nat_gateways",
        prepare=recreate,
        observe=lambda stage: len(stage.account.cloud.list_resources("EC2::NatGateway")),
        unset=0,
        values=[(1, 1), (2, 2)],
        undo=[delete("EC2::NatGateway")],
    ),
    declare(
        "fleet.aws.generation",
        observe=number_generation,
        unset=1,
        values=[(2, 2), (3, 3)],
        undo=[launch_first_version],
    ),
    declare(
        "role.aws.hosts",
        observe=count_instances,
        unset=3,
        values=[(2, 2), (1, 1)],
        undo=[scale(1), scale(3)],
    ),
    declare(
        "role.aws.instance_type",
        observe=read_launch_setting(lambda settings: settings["InstanceType"]),
        unset={"t3.small"},
        values=[("t3.medium", {"t3.medium"}), ("t3.large", {"t3.large"})],
        dangling=["colossal"],  # The emulator launches any type whose name has the right form.
        undo=[launch_first_version, resize_instances],
    ),
    declare(
        "role.aws.iam_role",
        observe=list_iam_roles,
        unset=["stead.shop.web"],
        values=[("first", ["first"]), ("second", ["second"])],
        dangling=Meaningless("the stack creates the role that the key names"),
        undo=[delete("IAM::Role")],
    ),
    declare(
        "role.aws.service_roles",
        observe=list_assumable_roles,
        unset=[],
        values=[([FIRST], [FIRST]), ([SECOND], [SECOND])],
        dangling=[["uploads"]],
        undo=[edit("IAM::Policy", PolicyDocument={"Statement": []}), delete("IAM::Policy")],
    ),
    declare(
        "role.aws.disk_gib",
        observe=read_launch_setting(
            lambda settings: int(settings["BlockDeviceMappings"][0]["Ebs"]["VolumeSize"])
        ),
        unset={20},
        values=[(30, {30}), (40, {40})],
        undo=[launch_first_version],
    ),
    declare(
        "role.aws.volume_gib",
        observe=list_volume_sizes,
        unset=ANY,  # A volume has data, so it stays.
        values=[(30, [30]), (40, [40])],
        undo=Meaningless("AWS neither shrinks a volume nor deletes one that is attached"),
    ),
    declare(
        "role.aws.scale_cpu",
        observe=read_property(
            "AutoScaling::ScalingPolicy",
            lambda policy: int(policy["TargetTrackingConfiguration"]["TargetValue"]),
        ),
        unset=[],
        values=[(50, [50]), (70, [70])],
        undo=[delete("AutoScaling::ScalingPolicy")],
    ),
    declare(
        "role.aws.warm_pool",
        observe=read_property("AutoScaling::WarmPool", lambda pool: int(pool["MinSize"])),
        unset=[],
        values=[(1, [1]), (2, [2])],
        undo=[edit("AutoScaling::WarmPool", MinSize=0), delete("AutoScaling::WarmPool")],
    ),
    declare(
        "role.aws.max_age_days",
        observe=read_property(
            "AutoScaling::AutoScalingGroup",
            lambda group: int(group.get("MaxInstanceLifetime", 0)) // 86_400,
        ),
        unset=[0],
        values=[(7, [7]), (30, [30])],
        undo=[edit("AutoScaling::AutoScalingGroup", MaxInstanceLifetime=0)],
    ),
]
