"""Define the EBS volumes that outlive their instances, and the script that mounts one.

A role with a volume has at most one host in each zone, so a zone and a tag identify the volume of
an instance. The instance attaches it itself, once its predecessor has released it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from stead.aws.template.elements import Resource, Value, resource
from stead.aws.template.network import PUBLIC_SUBNETS, select_zone
from stead.aws.template.options import Fleet, build_tags
from supervisor.features.clouds.aws.depot_volume import VOLUME_TAG, XEN_DEVICE

DEPOT_GIB: Final = 50
SERVICES_DIR: Final = "/hab/svc"
# Attach the EBS volume, format it if it is new, and mount it.
MOUNT_VOLUME: Final = """\
volume=$({python} -m supervisor.clouds.aws.depot_instance attach {arguments})
fail_volume() {{ echo "error: {label} volume $volume: $1; next: see docs/reference/aws-stacks.md" >&2; exit 1; }}
# On NVMe, the serial number is the volume ID. On Xen, the disk is named after its attachment.
find_disk() {{
  lsblk -dnpo NAME,SERIAL | tr -d - |
    awk -v id="$(echo "$volume" | tr -d -)" '$2 == id || $1 == "{xen_device}" {{ print $1 }}' | grep .
}}
disk=$(retry find_disk) || fail_volume 'is attached, but its disk did not appear'
if ! blkid -p "$disk"; then
  # blkid also fails for an unreadable or damaged disk, which must not be formatted.
  head -c 1048576 "$disk" > /dev/null || fail_volume 'cannot be read'
  if dumpe2fs -h -o superblock=32768 -o blocksize=4096 "$disk" > /dev/null 2>&1; then
    fail_volume 'has a damaged file system'
  fi
  mkfs.ext4 -q -b 4096 -L {label} "$disk"
fi
uuid=$(blkid -p -s UUID -o value "$disk" | grep .) || fail_volume 'has no file system'
mkdir -p {data}
grep -q "^UUID=$uuid " /etc/fstab || echo "UUID=$uuid {data} ext4 defaults,nofail 0 2" >> /etc/fstab
mountpoint -q {data} || mount {data}
"""  # noqa: E501
# The supervisor must not start without the volume, whose file system grows with it.
VOLUME_UNIT_NAME: Final = "stead-volume.service"
VOLUME_UNIT_TEXT: Final = f"""\
[Unit]
Description=Grow the file system of the data volume
RequiresMountsFor={SERVICES_DIR}
Before=stead.service
[Service]
ExecStart=/bin/sh -c 'while :; do findmnt -no SOURCE {SERVICES_DIR} | xargs resize2fs > /dev/null 2>&1; sleep 60; done'
[Install]
RequiredBy=stead.service
"""  # noqa: E501


def name_volumes(fleet: Fleet, owner: str) -> str:
    """Return the value of VOLUME_TAG for the volumes of a role, or of the depot."""
    return f"{fleet.ring}/{owner}"


def render_mount(python: str, arguments: str, label: str, directory: str) -> str:
    """Return the script for a volume. `arguments` are those of depot_instance.py's `attach`."""
    return MOUNT_VOLUME.format(
        python=python, arguments=arguments, label=label, xen_device=XEN_DEVICE, data=directory
    )


def build_volume(zone: Value, size_gib: int, tags: list[dict[str, str]]) -> Resource:
    properties = {
        "AvailabilityZone": zone,
        "Size": size_gib,
        "VolumeType": "gp3",
        "Encrypted": True,
        "Tags": tags,
    }
    return resource(
        "EC2::Volume", properties, DeletionPolicy="Retain", UpdateReplacePolicy="Retain"
    )


def build_tagged_volume(fleet: Fleet, owner: str, zone_index: int, size_gib: int) -> Resource:
    tag = {"Key": VOLUME_TAG, "Value": name_volumes(fleet, owner)}
    return build_volume(select_zone(zone_index), size_gib, [*build_tags(fleet, owner), tag])


def build_role_volumes(fleet: Fleet) -> Mapping[str, Resource]:
    """Return one volume for each zone of a role. A role without hosts has one zone."""
    if not fleet.volume_gib:
        return {}
    return {
        fleet.qualify(f"Volume{subnet.removeprefix('Subnet')}"): build_tagged_volume(
            fleet, fleet.host_label, zone_index, fleet.volume_gib
        )
        for subnet, (zone_index, _) in list(PUBLIC_SUBNETS.items())[: fleet.host_zones]
    }
