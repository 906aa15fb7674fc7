"""EC2 instances and EBS volumes. Methods that are named after an action handle it."""

from __future__ import annotations

from base64 import b64decode

from tests.support.aws.account.cloud import Cloud, Instance, Task, Volume
from tests.support.aws.account.policy import matches_wildcard
from tests.support.aws.account.protocol import AwsError, list_tags, paginate, parse_tags
from tests.support.aws.fake_aws import ACCOUNT

IMAGE = "ami-12c6146b"  # Every public image parameter has this value.
USER_DATA_BYTES_MAX = 16_384
FILTER_VALUES_MAX = 200
VCPU_QUOTA_CODE = "L-1216C47A"
STATE_CODES = {"pending": 0, "running": 16, "shutting-down": 32, "terminated": 48}


def check_user_data(settings: dict) -> None:
    if len(b64decode(settings.get("UserData", ""))) > USER_DATA_BYTES_MAX:
        message = f"User data is limited to {USER_DATA_BYTES_MAX} bytes"
        raise AwsError("InvalidUserData.Malformed", message)


def matches_filters(request: dict, tags: dict[str, str], fields: dict[str, list[str]]) -> bool:
    """Return whether a resource passes all filters. `fields` has its values by filter name."""
    for row in request.get("Filters", []):
        name = row["Name"]
        if name.startswith("tag:"):
            key = name.removeprefix("tag:")
            values = [tags[key]] if key in tags else []
        elif name == "tag-key":
            values = list(tags)
        elif name in fields:
            values = fields[name]
        else:
            raise NotImplementedError(f"the filter {name}")
        if not any(matches_wildcard(want, value) for want in row["Values"] for value in values):
            return False
    return True


class Ec2:
    def __init__(self, cloud: Cloud) -> None:
        self.cloud = cloud
        self.vcpu_quota = 32  # Service Quotas reports it, but nothing enforces it.

    def launch(self, settings: dict, subnet_id: str, tags: dict[str, str]) -> Instance:
        """Launch an instance. `tags` take precedence over the tags in `settings`."""
        check_user_data(settings)
        if not (subnet := self.cloud.find("EC2::Subnet", subnet_id)):
            message = f"The subnet ID '{subnet_id}' does not exist"
            raise AwsError("InvalidSubnetID.NotFound", message)
        for row in settings.get("TagSpecifications", []):
            if row["ResourceType"] == "instance":
                tags = parse_tags(row["Tags"]) | tags
        reference = settings.get("IamInstanceProfile", "")
        if isinstance(reference, dict):
            reference = reference.get("Arn") or reference["Name"]
        profile = self.cloud.find("IAM::InstanceProfile", reference)
        role = profile.properties["Roles"][0] if profile else ""

        instance_id = f"i-0{self.cloud.generate_hex(16)}"
        instance = Instance(instance_id, subnet, settings, tags, role, self.cloud.now())
        self.cloud.instances[instance.id] = instance
        boot = self.cloud.machines.start(instance)
        next(boot)
        self.cloud.spawn(boot)
        return instance

    def read_launch_template(self, reference: dict) -> dict:
        template = self.cloud.find("EC2::LaunchTemplate", reference["LaunchTemplateId"])
        return template.attributes["Versions"][int(reference["Version"]) - 1]

    def terminate(self, instance: Instance, *, is_abrupt: bool = False) -> None:
        if instance.state in ("pending", "running"):
            instance.state = "shutting-down"
            self.cloud.spawn(self._shut_down(instance, is_abrupt=is_abrupt))

    def _shut_down(self, instance: Instance, *, is_abrupt: bool) -> Task:
        yield from self.cloud.machines.stop(instance, is_abrupt=is_abrupt)
        instance.state = "terminated"
        for volume in self.cloud.volumes.values():
            if volume.instance is instance:
                self.cloud.machines.release(volume)
                volume.instance, volume.device, volume.attachment_state = None, "", ""

    def get_instance(self, instance_id: str) -> Instance:
        if instance_id not in self.cloud.instances:
            message = f"The instance ID '{instance_id}' does not exist"
            raise AwsError("InvalidInstanceID.NotFound", message)
        return self.cloud.instances[instance_id]

    def get_volume(self, volume_id: str) -> Volume:
        if volume_id not in self.cloud.volumes:
            raise AwsError("InvalidVolume.NotFound", f"The volume '{volume_id}' does not exist.")
        return self.cloud.volumes[volume_id]

    def _paginate(self, key: str, rows: list, request: dict, ids_key: str) -> dict:
        if sum(len(row["Values"]) for row in request.get("Filters", [])) > FILTER_VALUES_MAX:
            message = f"The maximum number of filter values is {FILTER_VALUES_MAX}"
            raise AwsError("FilterLimitExceeded", message)
        if "MaxResults" in request and ids_key in request:
            message = f"The parameter {ids_key} cannot be used with the parameter maxResults"
            raise AwsError("InvalidParameterCombination", message)
        if request.get("MaxResults", 5) < 5:
            raise AwsError("InvalidParameterValue", "The parameter maxResults must be at least 5.")
        return paginate(key, rows, request, min(request.get("MaxResults", 1000), 1000))

    def GetServiceQuota(self, request: dict) -> dict:
        if request != {"ServiceCode": "ec2", "QuotaCode": VCPU_QUOTA_CODE}:
            raise NotImplementedError(f"the quota {request}")
        return {"Quota": request | {"Value": float(self.vcpu_quota)}}

    def DescribeInstances(self, request: dict) -> dict:
        rows = []
        for instance in map(self.get_instance, request.get("InstanceIds", self.cloud.instances)):
            fields = {
                "instance-id": [instance.id],
                "instance-state-name": [instance.state],
                "availability-zone": [instance.zone],
                "private-ip-address": [instance.address],
                "vpc-id": [instance.subnet.properties["VpcId"]],
            }
            if matches_filters(request, instance.tags, fields):
                row = {"ReservationId": "r" + instance.id[1:], "OwnerId": ACCOUNT}
                rows.append(row | {"Instances": [self._describe_instance(instance)]})
        rows.sort(key=lambda row: row["ReservationId"])  # EC2 promises no order.
        return self._paginate("Reservations", rows, request, "InstanceIds")

    def _describe_instance(self, instance: Instance) -> dict:
        row = {
            "InstanceId": instance.id,
            "ImageId": IMAGE,
            "InstanceType": instance.settings.get("InstanceType"),
            "CpuOptions": {"CoreCount": 1, "ThreadsPerCore": 2},  # As for t3.small.
            "LaunchTime": int(instance.launched_at),
            "State": {"Name": instance.state, "Code": STATE_CODES[instance.state]},
            "Placement": {"AvailabilityZone": instance.zone},
            "MetadataOptions": instance.settings.get("MetadataOptions"),
            "Tags": list_tags(instance.tags),
        }
        if instance.state == "terminated":
            return row
        return row | {
            "PrivateIpAddress": instance.address,
            "PrivateDnsName": f"{instance.hostname}.{self.cloud.region}.compute.internal",
            "SubnetId": instance.subnet.id,
            "VpcId": instance.subnet.properties["VpcId"],
            "SecurityGroups": [{"GroupId": group} for group in instance.security_groups],
        }

    def DescribeVolumes(self, request: dict) -> dict:
        rows = []
        for volume in map(self.get_volume, request.get("VolumeIds", self.cloud.volumes)):
            attachments = [describe_attachment(volume)] if volume.instance else []
            state = "in-use" if volume.instance else "available"
            fields = {
                "volume-id": [volume.id],
                "status": [state],
                "availability-zone": [volume.zone],
                "attachment.instance-id": [row["InstanceId"] for row in attachments],
            }
            row = {
                "VolumeId": volume.id,
                "AvailabilityZone": volume.zone,
                "Size": volume.size_gib,
                "VolumeType": volume.type,
                "Encrypted": volume.is_encrypted,
                "CreateTime": volume.created_at,
                "State": state,
                "Attachments": attachments,
                "Tags": list_tags(volume.tags) or None,
            }
            if matches_filters(request, volume.tags, fields):
                rows.append(row)
        return self._paginate("Volumes", rows, request, "VolumeIds")

    def AttachVolume(self, request: dict) -> dict:
        volume = self.get_volume(request["VolumeId"])
        instance, device = self.get_instance(request["InstanceId"]), request["Device"]
        if instance.state != "running":
            raise AwsError("IncorrectState", f"Instance '{instance.id}' is not 'running'.")
        if volume.zone != instance.zone:
            raise AwsError(
                "InvalidVolume.ZoneMismatch",
                f"The volume '{volume.id}' is not in the same availability zone as instance "
                f"'{instance.id}'",
            )
        if volume.instance:
            raise AwsError("VolumeInUse", f"{volume.id} is already attached to an instance")
        volumes = self.cloud.volumes.values()
        if any(row.instance is instance and row.device == device for row in volumes):
            raise AwsError("InvalidParameterValue", f"Attachment point {device} is already in use")
        volume.instance, volume.device, volume.attachment_state = instance, device, "attaching"
        self.cloud.spawn(self._complete_attachment(volume, instance))
        return describe_attachment(volume)

    def _complete_attachment(self, volume: Volume, instance: Instance) -> Task:
        yield from self.cloud.sleep(self.cloud.operation_s / 3)
        if instance.state == "running":
            self.cloud.machines.attach(volume)
            volume.attachment_state = "attached"

    def DeleteVolume(self, request: dict) -> dict:
        volume = self.get_volume(request["VolumeId"])
        if volume.instance:
            message = f"Volume {volume.id} is currently attached to {volume.instance.id}"
            raise AwsError("VolumeInUse", message)
        del self.cloud.volumes[volume.id]
        return {}

    def DescribeNatGateways(self, request: dict) -> dict:
        filters = {"Filters": request.get("Filter", [])}  # Only this action has the singular.
        rows = [
            {"NatGatewayId": gateway.id, "State": "available"}
            for gateway in self.cloud.list_resources("EC2::NatGateway")
            if matches_filters(filters, gateway.tags, {})
        ]
        return self._paginate("NatGateways", rows, request, "NatGatewayIds")

    def DescribeSecurityGroups(self, request: dict) -> dict:
        rows = []
        for group in self.cloud.list_resources("EC2::SecurityGroup"):
            is_selected = group.id in request.get("GroupIds", [group.id])
            if is_selected and matches_filters(request, group.tags, {"group-id": [group.id]}):
                rules = list(map(describe_rule, self.cloud.list_ingress_rules([group.id])))
                row = {"GroupId": group.id, "GroupName": group.logical_id, "IpPermissions": rules}
                rows.append(row | {"Tags": list_tags(group.tags)})
        return self._paginate("SecurityGroups", rows, request, "GroupIds")


def describe_attachment(volume: Volume) -> dict:
    return {
        "VolumeId": volume.id,
        "InstanceId": volume.instance.id,
        "Device": volume.device,
        "State": volume.attachment_state,
    }


def describe_rule(rule: dict) -> dict:
    source = rule.get("SourceSecurityGroupId")
    return {
        "IpProtocol": rule["IpProtocol"],
        "FromPort": rule.get("FromPort"),
        "ToPort": rule.get("ToPort"),
        "IpRanges": [{"CidrIp": rule["CidrIp"]}] if "CidrIp" in rule else [],
        "UserIdGroupPairs": [{"GroupId": source, "UserId": ACCOUNT}] if source else [],
    }
