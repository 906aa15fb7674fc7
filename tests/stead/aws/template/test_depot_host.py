"""Tests that stack updates preserve the data volume of the depot, Stead's package server.

Replacements are predicted from the properties that AWS's schemas declare immutable.
"""

import json
import re
import warnings
from dataclasses import replace

import pytest

from stead.aws.template.stack import build_fleet_template
from supervisor.features.clouds.aws.permissions import load_permissions
from tests.support.aws.fleets import FLEETS, RELEASED_FLEET, RELEASED_STACK


def build_resources(fleet=RELEASED_FLEET, **options):
    return build_fleet_template(replace(fleet, **options), load_permissions())["Resources"]


def find_replaced(old, new, changed=frozenset()):
    """Return `changed` and the resources whose immutable properties differ or refer to those."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # The dependencies of cfn-lint warn when they are imported.
        from cfnlint.schema import PROVIDER_SCHEMA_MANAGER

    replaced = set(changed)
    for name in old.keys() & new.keys():
        schema = PROVIDER_SCHEMA_MANAGER.get_resource_schema("eu-west-1", new[name]["Type"]).schema
        for path in schema.get("createOnlyProperties", ()):
            before, after = (
                side[name]["Properties"].get(path.split("/")[2]) for side in (old, new)
            )
            if before != after or changed & set(re.findall(r"\w+", json.dumps(after))):
                replaced.add(name)
    return replaced if replaced == changed else find_replaced(old, new, replaced)


@pytest.mark.slow
def test_the_upgrade_of_a_released_stack_replaces_only_the_depot_instance():
    old, new = json.loads(RELEASED_STACK.read_text())["Resources"], build_resources()
    assert find_replaced(old, new) == {"Depot", "DepotTemplate"}
    assert old.keys() - new.keys() == {"DepotVolumeAttachment"}
    assert old["DepotVolume"]["Properties"] == new["DepotVolume"]["Properties"]
    assert old["Depot"]["Properties"]["SubnetId"] == new["Depot"]["Properties"]["SubnetId"]


@pytest.mark.slow
def test_a_new_image_script_or_generation_replaces_only_the_depot_instance():
    old = build_resources()
    assert find_replaced(old, build_resources(depot_image="ami-2")) == {"Depot"}
    assert find_replaced(old, build_resources(archive_sha256="f" * 64)) == {
        "Depot",
        "DepotTemplate",
    }
    # An operator changes the DepotGeneration parameter to force a new instance.
    assert find_replaced(old, old, {"DepotGeneration"}) == {
        "DepotGeneration",
        "Depot",
        "DepotTemplate",
    }
    assert find_replaced(old, build_resources(hosts=5, cloudwatch=True)) == set()


def test_the_stack_never_deletes_the_volume():
    volume = build_resources()["DepotVolume"]
    assert (volume["DeletionPolicy"], volume["UpdateReplacePolicy"]) == ("Retain", "Retain")


def test_the_old_depot_is_kept_until_the_new_depot_signals():
    assert build_resources()["Depot"]["CreationPolicy"]["ResourceSignal"]["Count"] == 1
    group = build_resources(FLEETS["depot-without-state"])["DepotScaling"]
    assert group["UpdatePolicy"]["AutoScalingRollingUpdate"]["WaitOnResourceSignals"]
    assert group["Properties"]["DesiredCapacity"] == "1"


def test_the_depot_may_attach_its_own_volume():
    resources = build_resources()
    statements = resources["DepotPolicy"]["Properties"]["PolicyDocument"]["Statement"]
    (statement,) = (rule for rule in statements if "ec2:AttachVolume" in rule["Action"])
    tag = {"Key": "Name", "Value": statement["Condition"]["StringEquals"]["aws:ResourceTag/Name"]}
    assert all(tag in resources[name]["Properties"]["Tags"] for name in ("Depot", "DepotVolume"))
