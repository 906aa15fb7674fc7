"""Creates or upgrades a stack in moto, scales it, replaces its depot, and deletes it."""

import json
import os
import re
import subprocess
import sys
from base64 import b64decode
from dataclasses import replace
from uuid import uuid4

import boto3
import pytest

from stead.aws.template.stack import build_fleet_template
from steadlib.clouds.aws.client import with_aws
from supervisor.features.clouds.aws.permissions import load_permissions
from tests.support.aws.cloudformation import adapt_for_moto, delete_routes
from tests.support.aws.fleets import RELEASED_FLEET, RELEASED_STACK
from tests.support.paths import PROJECT
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def wait_until(condition):
    until("the stack reaches the expected state", condition, retry_on=(), interval_s=0.1)


class Deployment:
    """A stack with a unique name and ring, at the endpoint that the environment selects."""

    def __init__(self, fleet):
        self.name = f"steadtest{uuid4().hex[:8]}"
        self.fleet = replace(fleet, ring=self.name)
        self.session = boto3.Session(region_name=os.environ["AWS_REGION"])
        self.stacks, self.ec2, self.scaling, self.dns = map(
            self.session.client, ("cloudformation", "ec2", "autoscaling", "route53")
        )
        self.id, self.ids = "", {}

    def read_released_template(self):
        text = RELEASED_STACK.read_text()
        for field in ("ring", "archive", "archive_sha256", "depot_image"):
            text = text.replace(
                *(
                    getattr(fleet, field).removeprefix("s3://")
                    for fleet in (RELEASED_FLEET, self.fleet)
                )
            )
        return json.loads(text)

    def list_resources(self):
        resources = self.stacks.describe_stack_resources(StackName=self.id)["StackResources"]
        return [resource for resource in resources if resource.get("PhysicalResourceId")]

    def deploy(self, template, **parameters):
        action = "update" if self.id else "create"
        self.id = getattr(self.stacks, f"{action}_stack")(
            StackName=self.name,
            TemplateBody=json.dumps(template),
            Parameters=[
                {"ParameterKey": key, "ParameterValue": str(value)}
                for key, value in parameters.items()
            ],
            Capabilities=["CAPABILITY_IAM"],
        )["StackId"]
        self.stacks.get_waiter(f"stack_{action}_complete").wait(StackName=self.id)
        self.ids = {
            resource["LogicalResourceId"]: resource["PhysicalResourceId"]
            for resource in self.list_resources()
        }

    def read_instance(self, instance):
        return self.ec2.describe_instances(InstanceIds=[instance])["Reservations"][0]["Instances"][
            0
        ]

    def list_attached(self, volume):
        (details,) = self.ec2.describe_volumes(VolumeIds=[volume])["Volumes"]
        return [attachment["InstanceId"] for attachment in details.get("Attachments", ())]

    def list_hosts(self):
        (group,) = self.scaling.describe_auto_scaling_groups(
            AutoScalingGroupNames=[self.ids["HostScaling"]]
        )["AutoScalingGroups"]
        return {
            host["InstanceId"]
            for host in group["Instances"]
            if host["LifecycleState"] == "InService"
        }

    def read_depot_host(self, host):
        """Return the depot's name or address in the user data of a host."""
        encoded = self.ec2.describe_instance_attribute(InstanceId=host, Attribute="userData")[
            "UserData"
        ]["Value"]
        return re.search(r"--url http://(\S+):9636", b64decode(encoded).decode())[1]

    def resolve(self, name):
        records = self.dns.list_resource_record_sets(HostedZoneId=self.ids["DepotZone"])[
            "ResourceRecordSets"
        ]
        matches = [
            record
            for record in records
            if (record["Name"].rstrip("."), record["Type"]) == (name, "A")
        ]
        return [value["Value"] for record in matches for value in record["ResourceRecords"]]

    def delete(self):
        self.stacks.delete_stack(StackName=self.id)
        self.stacks.get_waiter("stack_delete_complete").wait(StackName=self.id)


class MotoDeployment(Deployment):
    """A stack in moto, which neither boots, replaces nor refreshes instances by itself."""

    def __init__(self, aws_proxy, imds):
        super().__init__(RELEASED_FLEET)
        self.imds = imds
        aws_proxy.stub_response(
            "SignalResource", (200, {"Content-Type": "text/xml"}, b"<SignalResourceResponse/>")
        )

    def deploy(self, template, **parameters):
        template, _ = adapt_for_moto(template)
        resources = template["Resources"]
        is_released = "DepotVolumeAttachment" in resources
        # moto replaces a resource only if its logical ID changes. It cannot update a volume, and
        # would try to because of the policies. test_depot_host.py checks what AWS replaces.
        volume = resources["DepotVolume"]
        resources["DepotVolume"] = {
            "Type": volume["Type"],
            "Properties": {**volume["Properties"], "AvailabilityZone": "eu-west-1a"},
        }
        generation = 0 if is_released else parameters.get("DepotGeneration", 1)
        text = re.sub(
            r'(?<=["{])(Depot|DepotTemplate)(?=[".])', rf"\g<1>{generation}", json.dumps(template)
        )
        super().deploy(json.loads(text), **parameters)
        self.ids["Depot"] = self.ids[f"Depot{generation}"]
        if not is_released and not self.list_attached(self.ids["DepotVolume"]):
            self.boot_depot()

    def boot_depot(self):
        """Run the command with which the instance's user data attaches the volume."""
        self.imds.set_instance(self.ids["Depot"])
        encoded = self.ec2.describe_instance_attribute(
            InstanceId=self.ids["Depot"], Attribute="userData"
        )["UserData"]["Value"]
        arguments = re.search(r"(-m) (\S+) (attach) '(\S+)'", b64decode(encoded).decode()).groups()
        output = subprocess.check_output(
            [sys.executable, *arguments], cwd=PROJECT, text=True, timeout=120
        )
        assert output == f"{self.ids['DepotVolume']}\n"

    def refresh_hosts(self):
        for host in self.list_hosts():
            self.scaling.terminate_instance_in_auto_scaling_group(
                InstanceId=host, ShouldDecrementDesiredCapacity=False
            )

    def delete(self):
        with_aws(lambda aws: delete_routes(aws, self.name))
        super().delete()


@pytest.fixture
def deployment(aws, imds):
    return MotoDeployment(aws, imds)


def assert_hosts_find_the_volume(deployment, volume):
    """Check that every host names the instance to which the original volume is attached."""
    depot = deployment.ids["Depot"]
    assert deployment.ids["DepotVolume"] == volume
    wait_until(lambda: deployment.list_attached(volume) == [depot])
    wait_until(deployment.list_hosts)
    (name,) = {deployment.read_depot_host(host) for host in deployment.list_hosts()}
    assert deployment.resolve(name) == [deployment.read_instance(depot)["PrivateIpAddress"]]


@pytest.mark.parametrize("is_upgrade", [False, True], ids=["new", "ef783e63"])
def test_the_depot_keeps_its_volume_and_name_through_the_life_of_a_stack(deployment, is_upgrade):
    """The upgrade starts from the template of commit ef783e63, whose hosts use the depot's IP."""
    template = build_fleet_template(deployment.fleet, load_permissions())
    deployment.deploy(deployment.read_released_template() if is_upgrade else template, Hosts=1)
    volume = deployment.ids["DepotVolume"]
    if is_upgrade:
        wait_until(deployment.list_hosts)
        old_hosts, old_depot = deployment.list_hosts(), deployment.ids["Depot"]
        address = deployment.read_instance(old_depot)["PrivateIpAddress"]
        assert {deployment.read_depot_host(host) for host in old_hosts} == {address}
        deployment.ec2.stop_instances(InstanceIds=[old_depot])
        deployment.ec2.get_waiter("instance_stopped").wait(InstanceIds=[old_depot])
        deployment.deploy(template, Hosts=1)
        deployment.refresh_hosts()
        wait_until(lambda: not old_hosts & deployment.list_hosts())
    assert_hosts_find_the_volume(deployment, volume)

    depot = deployment.ids["Depot"]
    # Scaling out keeps the depot instance.
    deployment.deploy(template, Hosts=2)
    wait_until(lambda: len(deployment.list_hosts()) == 2)
    assert deployment.ids["Depot"] == depot

    hosts = deployment.list_hosts()
    # A new generation replaces the depot instance, but no hosts.
    deployment.deploy(template, Hosts=2, DepotGeneration=2)
    assert deployment.read_instance(depot)["State"]["Name"] == "terminated"
    assert deployment.list_hosts() == hosts
    assert_hosts_find_the_volume(deployment, volume)

    # Deleting the stack retains the volume.
    deployment.delete()
    wait_until(lambda: deployment.list_attached(volume) == [])
