"""Open the host's directories that make up a static directory of an image or a package."""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from pathlib import Path

from hart.image.directories import open_below
from hart.image.settings import ImageSettings, is_within
from hart.image.store import MAIN_PROCESS, ImageStore
from hart.image.volumes import read_stored_volumes
from steadlib.linux.enter_view import AT_EMPTY_PATH, AT_RECURSIVE, copy_mounts, make_read_only


def list_roots(service_dir: Path, image: ImageSettings, directory: str) -> list[Path]:
    """Return the trees that may hold the files of a directory, in order of precedence."""
    store, volumes = ImageStore(service_dir), read_stored_volumes(service_dir).directories
    if is_within(directory, *volumes):
        return [service_dir / "data"]
    roots = [service_dir / "data"] if any(is_within(path, directory) for path in volumes) else []
    layers = [layer for layer in store.list_layers() if layer.record.process == MAIN_PROCESS]
    # While two releases overlap, the pages of both need their files.
    running = [layer for layer in layers if layer.is_running] or layers[:1]
    for layer in sorted(running, key=lambda layer: layer.record.root_digest != image.root_digest):
        roots += [layer.files, layer.root]
    return roots


def send_directories(
    connection: socket.socket, service_dir: Path, image: ImageSettings, url_path: str
) -> None:
    """Send the directories behind a URL path of an image."""
    directory = image.static.get(url_path, "")
    roots = list_roots(service_dir, image, directory) if directory else []
    send_locations(connection, [(root, directory) for root in roots])


def send_locations(connection: socket.socket, locations: Iterable[tuple[Path, str]]) -> None:
    """Send the directories that exist. Each location is a root and a path below it."""
    descriptors = []
    with ExitStack() as stack:
        for root, directory in locations:
            with (
                suppress(FileNotFoundError, NotADirectoryError),
                open_below(root, directory) as opened,
            ):
                descriptors.append(_open_for_proxy(opened, stack))
        socket.send_fds(connection, [b"\n"], descriptors)


def _open_for_proxy(directory: Path, stack: ExitStack) -> int:
    """Open a directory as a read-only mount of its own, from which `..` leads nowhere."""
    try:
        descriptor = copy_mounts(str(directory))
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.ENOSYS):
            raise
        # A supervisor that cannot copy mounts gives the proxy no private view to escape from.
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        stack.callback(os.close, descriptor)
        return descriptor
    stack.callback(os.close, descriptor)
    make_read_only(descriptor, "", AT_EMPTY_PATH | AT_RECURSIVE)
    return descriptor
