"""Assemble the file systems of an instance in the launcher's own mount namespace."""

from __future__ import annotations

import errno
import os
import shutil
import stat
from collections.abc import Iterator, Mapping
from contextlib import chdir, suppress
from pathlib import Path
from typing import Final

from hart.image.directories import copy_tree, get_type, open_below, open_entry
from hart.image.launch import Launch
from hart.image.launcher.runtime_spec import BindMount
from hart.image.store import Layer
from hart.image.volumes import FILES_DIRECTORY, list_mounted_directories, read_stored_volumes
from hart.metafiles import read_bounded
from steadlib.errors import NotFoundError
from steadlib.linux import enter_view
from steadlib.linux.enter_view import AT_FDCWD, AT_RECURSIVE, READ, WRITE, call

# runc reads this directory as the image's root user, who cannot enter the image store.
STAGE: Final = Path("/run/stead-image")
TUN_DEVICE: Final = "/dev/net/tun"
ROOT: Final = STAGE / "root"
# The image sees these directories of its service, read-only and at the same paths as the host.
VISIBLE_DIRECTORIES: Final = ("config", "files", "aws-role", "data/certificates")
# With these options, the upper directory holds whole files under their current names.
OVERLAY_OPTIONS: Final = "upperdir=files,workdir=work,index=off,metacopy=off,redirect_dir=off"


def enter_stage() -> None:
    """Create the mount namespace in which runc runs."""
    STAGE.mkdir(exist_ok=True)
    enter_view.enter_namespace()
    call(str(STAGE), "mount", "tmpfs", str(STAGE), "tmpfs", 0, "mode=755")
    ROOT.mkdir()
    # The kernel gives a user namespace its own /proc only if no part of this one is covered.
    call("/proc", "mount", "proc", "/proc", "proc", 0, None)
    # runc then leaves the instance in the holder's cgroup. The call fails if nothing is mounted.
    with suppress(OSError):
        enter_view.make_read_only(AT_FDCWD, "/sys/fs/cgroup", AT_RECURSIVE)


def mount_tun_device() -> None:
    """Let pasta open /dev/net/tun, even if the host reserves its own device file for root."""
    device = STAGE / "tun"
    os.mknod(device, stat.S_IFCHR, Path(TUN_DEVICE).stat().st_rdev)
    device.chmod(0o666)
    enter_view.apply_steps([(enter_view.BIND, str(device), TUN_DEVICE)])


def mount_root(layer: Layer) -> None:
    """Mount the layer over its image. Copy the image if the file system cannot hold an overlay."""
    work, root_status = layer.path / "work", layer.root.stat()
    if not layer.files.exists():
        work.mkdir(exist_ok=True)
        layer.files.mkdir(stat.S_IMODE(root_status.st_mode))
    if work.exists():
        os.chown(layer.files, root_status.st_uid, root_status.st_gid)
        options = f"lowerdir={os.path.relpath(layer.root, layer.path)},{OVERLAY_OPTIONS}"
        try:
            with chdir(layer.path):
                call(str(layer.files), "mount", "overlay", str(ROOT), "overlay", 0, options)
        except OSError as error:
            if error.errno not in (errno.EINVAL, errno.ENODEV) or any(layer.files.iterdir()):
                raise
        else:
            return
        layer.files.rmdir()
        shutil.rmtree(work)
        copy_tree(layer.root, layer.runtime / "copy")
        (layer.runtime / "copy").rename(layer.files)
    enter_view.apply_steps([(enter_view.BIND, str(layer.files), str(ROOT))])


def stage_mounts(launch: Launch, layer: Layer, files: Mapping[str, str]) -> Iterator[BindMount]:
    """Yield the mounts of the volumes, the host's paths and the given generated files."""
    service_dir = Path(launch.service_dir)
    volumes = read_stored_volumes(service_dir)
    for path in list_mounted_directories(volumes):
        with open_below(service_dir / "data", path) as source:
            yield _stage(WRITE, str(source), path)
    for name in VISIBLE_DIRECTORIES:
        if get_type(service_dir, name) == stat.S_IFDIR:
            with open_below(service_dir, name) as source:
                yield _stage(READ, str(source), str(service_dir / name))
    replaced_links = {write.path for write in layer.iter_writes()} if volumes.files else set()
    for path in set(volumes.files) - replaced_links:
        with open_entry(ROOT, path, creator=launch.owner) as link:
            link.unlink(missing_ok=True)
            link.symlink_to(FILES_DIRECTORY + path)
            os.lchown(link, *launch.owner)
    for kind, paths in ((READ, launch.readable_paths), (WRITE, launch.writable_paths)):
        yield from (_stage(kind, path, path) for path in paths if Path(path).exists())
    contents = {path: os.fsencode(text) for path, text in files.items()}
    for name, path in launch.image.config_files.items():
        with open_entry(service_dir, f"config/{name}") as entry:
            if (content := read_bounded(entry)) is None:
                raise NotFoundError(f"config/{name}", "has not been rendered")
        contents[path] = content
    for number, (path, content) in enumerate(contents.items()):
        file = STAGE / f"file-{number}"  # All users of the image can read this copy.
        file.write_bytes(content)
        os.chown(file, *launch.owner)
        yield str(file), path


def _stage(kind: str, source: str, target: str) -> BindMount:
    staged = str(STAGE / os.urandom(8).hex())
    enter_view.apply_steps([(kind, source, staged)])
    return staged, target
