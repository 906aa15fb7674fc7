"""Prepare a service's image and volumes, and refuse updates that would discard its data.

Only an update to a newer release is refused, before the running release stops. A start is never
refused, because it may be a rollback. It moves the data that it would hide into new volumes.
"""

from __future__ import annotations

import asyncio
import os
from functools import partial
from pathlib import Path

from msgspec import Struct

from hart.ident import Ident
from hart.image.owners import RANGE_COUNT, Owner
from hart.image.rules import CACHE_PATH, UnsavedData, Volumes, combine_volumes
from hart.image.settings import ROOT_ARCHIVE, ImageSettings, is_within, read_image_settings
from hart.image.store import MAIN_PROCESS, ImageStore, Layer
from hart.image.unsaved import summarize_data
from hart.image.volume_setup import VolumeSetup
from hart.image.volumes import LIST_FILE, read_stored_volumes, select_volumes
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.version import ident_key
from steadlib.errors import ErrorCode, ServiceError
from steadlib.files import make_dirs, translate_os_errors
from steadlib.linux.service_user import create_service_user, resolve_service_account
from steadlib.listing import summarize_names
from supervisor.service.data.access import run_on_data


class ImageStart(Struct, frozen=True, kw_only=True):
    """What must happen before an image starts. `rescued` is data that gets unplanned volumes."""

    setup: VolumeSetup | None
    rescued: UnsavedData | None
    is_disruptive: bool  # Whether the old instance must stop even before the hooks run.
    can_share_volumes: bool
    discarded: list[str]  # The other files that the previous image has written, except caches.


async def prepare_update(
    tree: InstalledTree, name: str, release: Ident | None, package: InstalledPackage
) -> None:
    """Raise ServiceError if replacing `release` would lose data. Otherwise unpack the new image."""
    service_dir, image = tree.root.service(name), read_image_settings(package.metadata)
    is_newer = release is not None and ident_key(package.ident) > ident_key(release)
    if release is not None and is_newer and (current := tree.find(release)) is not None:
        current_image = read_image_settings(current.metadata)
        if image or current_image:
            check = partial(refuse_data_loss, service_dir, current_image, image)
            await run_on_data(service_dir, check)
    if image is not None:
        await asyncio.to_thread(unpack_image, service_dir, package, image)


def refuse_data_loss(
    service_dir: Path, current: ImageSettings | None, image: ImageSettings | None
) -> None:
    subject, data = f"service {service_dir.name}", service_dir / "data"
    with translate_os_errors(service_dir):
        layers = ImageStore(service_dir).list_layers()
        if image is None:
            unsaved = summarize_data(layers, current.disposable if current else ())
            if not read_stored_volumes(service_dir).paths and unsaved is None:
                return
            cause = "has data from an image, which a native package would not find"
            advice = (
                "deploy an image; or stop the service, move the data to where the package expects "
                f"it, and delete {data / LIST_FILE} and {ImageStore(service_dir).path}"
            )
        elif current is None and (paths := _list_unmounted_files(service_dir, image)):
            cause = f"has data that no volume of the image contains ({summarize_names(paths)})"
            advice = (
                f"deploy a native package; or move the files in {data} to the paths of the image's "
                "volumes; or add their paths to `disposable` in [image] in the plan"
            )
        else:
            replaced = [layer for layer in layers if layer.record.root_digest != image.root_digest]
            unsaved = summarize_data(replaced, image.disposable, select_volumes(service_dir, image))
            if unsaved is None:
                return
            cause, advice = f"{unsaved.problem}, which the update would discard", unsaved.fix
    raise ServiceError(subject, cause, next=advice, error_code=ErrorCode.UNSAVED_DATA)


def _list_unmounted_files(service_dir: Path, image: ImageSettings) -> list[str]:
    """Return the data files of a native package that an image would not see."""
    data, volumes = service_dir / "data", select_volumes(service_dir, image)
    ignored = (*volumes.directories, *image.disposable, "/.first", "/.files", f"/{LIST_FILE}")
    paths = (
        f"{parent.removeprefix(str(data))}/{name}"
        for parent, _, names in os.walk(data)
        for name in names
    )
    return [path for path in paths if not (is_within(path, *ignored) or CACHE_PATH.search(path))]


def unpack_image(service_dir: Path, package: InstalledPackage, image: ImageSettings) -> Owner:
    """Create the service's user and unpack the image, as far as necessary. Return the user."""
    create_service_user(service_dir)
    account = resolve_service_account(service_dir, None, None, isolate=True, can_switch=True)
    assert account.owner is not None
    uid, gid = account.owner
    if uid >= RANGE_COUNT:
        raise ServiceError(
            f"user {account.user}",
            f"has the ID {uid}, but an image needs one below {RANGE_COUNT}",
            next=f"usermod --uid ID {account.user}",
        )
    make_dirs(service_dir, mode=0o755)
    with translate_os_errors(service_dir):
        ImageStore(service_dir).unpack(
            package.path / ROOT_ARCHIVE, image.root_digest, (uid, gid), image.disposable
        )
    return uid, gid


def plan_start(service_dir: Path, package: InstalledPackage, image: ImageSettings) -> ImageStart:
    owner = unpack_image(service_dir, package, image)
    with translate_os_errors(service_dir):
        layers, volumes = ImageStore(service_dir).list_layers(), select_volumes(service_dir, image)
        replaced = [layer for layer in layers if layer.record.root_digest != image.root_digest]
        if rescued := summarize_data(replaced, image.disposable, volumes):
            volumes = combine_volumes(volumes, rescued.volumes)
        setup = VolumeSetup(service_dir, volumes, owner)
        is_needed, can_share = setup.is_needed(), image.share_volumes or not volumes.paths
        return ImageStart(
            setup=setup if is_needed else None,
            rescued=rescued,
            discarded=_list_discarded_files(layers, image, volumes),
            is_disruptive=is_needed or bool(summarize_data(layers, image.disposable)),
            can_share_volumes=can_share,
        )


def _list_discarded_files(layers: list[Layer], image: ImageSettings, volumes: Volumes) -> list[str]:
    last = next((layer for layer in layers if layer.record.process == MAIN_PROCESS), None)
    if last is None or last.record.root_digest == image.root_digest:
        return []
    paths = (write.path for write in last.iter_writes())
    return sorted(
        repr(path) for path in paths if not (volumes.covers(path) or CACHE_PATH.search(path))
    )
