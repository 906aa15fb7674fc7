"""Open the host's directories that make up a static directory of an image."""

from __future__ import annotations

import os
import socket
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
    """Send each directory as a read-only mount of its own, from which `..` leads nowhere."""
    descriptors, directory = [], image.static.get(url_path, "")
    with ExitStack() as stack:
        for root in list_roots(service_dir, image, directory) if directory else ():
            with (
                suppress(FileNotFoundError, NotADirectoryError),
                open_below(root, directory) as opened,
            ):
                descriptor = copy_mounts(str(opened))
                stack.callback(os.close, descriptor)
                make_read_only(descriptor, "", AT_EMPTY_PATH | AT_RECURSIVE)
                descriptors.append(descriptor)
        socket.send_fds(connection, [b"\n"], descriptors)
