"""Map the user and group IDs of an image to those of the host.

The image's root is the service's own user. All other IDs lie in a range that follows from that
user's ID, so nothing is allocated, and the owner of a restored file shows its ID in the image. The
ranges lie in a block that neither systemd nor the defaults of useradd assign.
"""

from __future__ import annotations

from typing import Final

from hart.image.settings import ID_COUNT

RANGES_START: Final = 0x7000_0000
RANGE_COUNT: Final = 4094

Owner = tuple[int, int]  # A UID and a GID on the host.


def get_range_start(service_uid: int) -> int:
    return RANGES_START + service_uid * ID_COUNT


def list_mappings(service_uid: int, root_id: int) -> list[tuple[int, int, int]]:
    """Return the (ID in the image, ID on the host, count) lines of a uid_map or gid_map."""
    return [(0, root_id, 1), (1, get_range_start(service_uid) + 1, ID_COUNT - 1)]


def is_image_id(host_id: int) -> bool:
    """Return whether an ID on the host stands for an ID other than root in some image."""
    return RANGES_START <= host_id < get_range_start(RANGE_COUNT)


def transfer_owner(owner: Owner, service_user: Owner) -> Owner:
    """Return the owner that a file from another host or service must have for this service."""
    start = get_range_start(service_user[0])
    uid, gid = (
        start + old_id % ID_COUNT if is_image_id(old_id) else root_id
        for old_id, root_id in zip(owner, service_user, strict=True)
    )
    return uid, gid
