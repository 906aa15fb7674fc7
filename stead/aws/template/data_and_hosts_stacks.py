"""Assemble the templates of the two stacks that `stead apply` creates for a fleet.

The *data stack* has the bucket and the volumes, and the *hosts stack* has everything else. The
hosts can thus be deleted and created again, and find their data. Nothing ever leaves the data
stack, so reverting the removal of a role also returns its volumes.

The *record* has the settings from which the templates are built, and is stored in the metadata of
the hosts stack. A *target* is the service to which the load balancer forwards.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Any, Final

import msgspec

from stead.aws.template.elements import Output, Resource, Template, ref
from stead.aws.template.iam_roles import BACKUP_PREFIX, Permissions
from stead.aws.template.network import select_zone
from stead.aws.template.options import Fleet
from stead.aws.template.stack import build_fleet_template, build_storage
from stead.aws.template.stack_record import FORMAT, StackRecord
from stead.aws.template.volumes import DEPOT_GIB, build_tagged_volume
from steadlib.errors import ConflictError

MARK: Final = "Stead"  # This key of a template's metadata says that `stead apply` owns the stack.
BUCKET: Final = "RingBucket"  # An output of the data stack, and a parameter of the hosts stack.
VOLUME_TYPE: Final = "AWS::EC2::Volume"
# CloudFormation reads a large template from the bucket, and keeps its own copy.
TEMPLATE_PREFIX: Final = "templates"
PREVIEW_PREFIX: Final = "previews"  # A caller who may only plan writes here.
# Each save of a log archive lists these directories, and leaves a file in both that is deleted
# later. Their delete markers would slow the listings down. restic can rebuild the index.
SHORT_LIVED_DIRECTORIES: Final = ("locks", "index")


def to_fleet(record: StackRecord, bucket: str) -> Fleet:
    settings = record.settings
    return Fleet(
        archive=f"s3://{bucket}/{record.bundle.key}",
        archive_sha256=record.bundle.sha256,
        ring=settings.ring,
        arch=settings.arch,
        image=settings.image,
        zones=settings.zones,
        nat_gateways=settings.nat_gateways,
        port=settings.target.port if settings.target else 0,
        depot_image=record.depot_image if settings.has_depot else "",
        roles=settings.roles,
        own_stack=settings,
    )


def build_hosts_template(record: StackRecord, bucket: str, permissions: Permissions) -> Template:
    template = build_fleet_template(to_fleet(record, bucket), permissions)
    template["Description"] = f"Hosts of the fleet {record.settings.ring}, managed by stead apply"
    template["Metadata"] = {MARK: msgspec.to_builtins(record)}
    # CloudFormation stores a template only if a resource changes, at least in its metadata.
    digest = sha256(msgspec.json.encode(record, order="sorted")).hexdigest()
    template["Resources"]["Network"]["Metadata"] = {MARK: digest}
    template["Parameters"][BUCKET] = {
        "Type": "String",
        "Default": bucket,
        "Description": "Bucket of the fleet's data stack",
    }
    zones = [select_zone(index) for index in range(record.settings.zones)]
    template["Outputs"]["Zones"] = {
        "Description": "Availability Zones, in the order in which roles with volumes use them",
        "Value": {"Fn::Join": [",", zones]},
    }
    if (target := record.settings.target) is not None:
        output: Output = {"Description": "ARN of the target group", "Value": ref(target.logical_id)}
        template["Outputs"]["TargetArn"] = output
    if (target := record.settings.next_target) is not None:
        output = {"Description": "ARN of the next target group", "Value": ref(target.logical_id)}
        template["Outputs"]["NextTargetArn"] = output
    return template


def build_data_template(record: StackRecord, existing: Template | None) -> Template:
    """Return the data stack with the volumes of `existing`, and those that the record adds."""
    fleet = to_fleet(record, "bucket")
    resources = build_storage(fleet)
    resources[BUCKET]["Properties"]["LifecycleConfiguration"]["Rules"] += [
        {"Id": prefix, "Status": "Enabled", "Prefix": f"{prefix}/", "ExpirationInDays": 1}
        for prefix in (PREVIEW_PREFIX, TEMPLATE_PREFIX)
    ]
    resources[BUCKET]["Properties"]["LifecycleConfiguration"]["Rules"] += [
        _build_short_lived_rule(f"{BACKUP_PREFIX}/{archive}/{directory}/")
        for archive in record.settings.log_archives
        for directory in SHORT_LIVED_DIRECTORIES
    ]
    if record.settings.has_depot:
        resources["DepotVolume"] = build_tagged_volume(fleet, "depot", 0, DEPOT_GIB)
    for name, item in resources.items():
        if "DeletionPolicy" in item:  # A failed change has stored nothing in what it has created.
            item["DeletionPolicy"] = "RetainExceptOnCreate"
        if existing is not None and name in existing["Resources"]:
            old = existing["Resources"][name]
            is_bucket = name == BUCKET
            resources[name] = _add_rules(old, item) if is_bucket else _update_size(name, old, item)
    return {
        "AWSTemplateFormatVersion": "2010-09-09",
        "Description": f"Data of the fleet {fleet.ring}, managed by stead apply",
        "Metadata": {MARK: {"format": FORMAT}},
        "Parameters": {},
        "Resources": (existing["Resources"] if existing else {}) | resources,
        "Outputs": {BUCKET: {"Description": "Bucket of the fleet", "Value": ref(BUCKET)}},
    }


def _build_short_lived_rule(prefix: str) -> dict[str, object]:
    return {
        "Id": prefix,
        "Status": "Enabled",
        "Prefix": prefix,
        "NoncurrentVersionExpiration": {"NoncurrentDays": 1},
        "ExpiredObjectDeleteMarker": True,
    }


def _add_rules(old: Resource, new: Resource) -> Resource:
    """Return the existing bucket with the lifecycle rules that it lacks."""
    before, after = (item["Properties"]["LifecycleConfiguration"]["Rules"] for item in (old, new))
    known = {rule["Id"] for rule in before}
    rules = [*before, *(rule for rule in after if rule["Id"] not in known)]
    return {**old, "Properties": old["Properties"] | {"LifecycleConfiguration": {"Rules": rules}}}


def _update_size(name: str, old: Resource, new: Resource) -> Resource:
    """Return an existing resource, of which only a volume's size can change, and only grow."""
    if "Size" not in old["Properties"]:
        return old
    before, after = old["Properties"], new["Properties"]
    if before["Tags"] != after["Tags"]:
        cause = "belongs to a former role whose name differs only in case or punctuation"
        raise ConflictError(f"volume {name}", cause, next="use that name, or a different one")
    # A revert must be possible, so a smaller size leaves the volume as it is.
    return {**old, "Properties": before | {"Size": max(before["Size"], after["Size"])}}


def list_volumes(template: Template) -> dict[str, int]:
    """Return the size of each volume in GiB, by logical ID."""
    return {
        name: item["Properties"]["Size"]
        for name, item in template["Resources"].items()
        if item["Type"] == VOLUME_TYPE
    }


def read_mark(stack: str, template: object) -> dict[str, Any]:
    """Return what Stead has recorded in a template, or raise ConflictError if it is another's."""
    metadata = template.get("Metadata") if isinstance(template, dict) else None
    mark = metadata.get(MARK) if isinstance(metadata, dict) else None
    if not isinstance(mark, dict):
        cause = "was not created by stead apply, which therefore does not change it"
        raise ConflictError(f"stack {stack}", cause, next="choose another name in [fleet]")
    if mark.get("format") != FORMAT:
        cause = "was changed by a newer version of Stead"
        raise ConflictError(f"stack {stack}", cause, next="upgrade Stead on this machine")
    return mark
