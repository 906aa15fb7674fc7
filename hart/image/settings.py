"""Define what a package stores about its OCI image.

The package holds the image's files in ROOT_ARCHIVE, and its settings in the table `[image]` of
service.toml. Its hooks are ordinary scripts that run on the host. A hook enters the image with its
last command, and the image gets the variables that the hook has exported:

    exec run-image [ARGUMENT...]        The entry point, with the arguments or the image's command.
    exec run-image --exec COMMAND...    A command without the entry point.
"""

from __future__ import annotations

import posixpath
from functools import lru_cache
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from hart.image.host_names import is_valid_host
from steadlib.errors import FormatError

if TYPE_CHECKING:
    from hart.metafiles import Metadata

ROOT_ARCHIVE: Final = "image/root.tar"
RUN_IMAGE: Final = "run-image"
RUN_IMAGE_HOOK: Final = f"hooks/{RUN_IMAGE}"
# The package's SHUTDOWN_SIGNAL. A supervisor without support for images rejects it, and prints it.
SIGNAL_MARKER: Final = "UPGRADE-STEAD-TO-RUN-THIS-IMAGE"
ID_COUNT: Final = 65536  # All user and group IDs in an image are below this number.
KERNEL_DIRECTORIES: Final = ("/proc", "/sys", "/dev")


class ImageSettings(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The configuration of an image, combined with the settings of its plan."""

    root_digest: str  # A hexadecimal digest that changes whenever ROOT_ARCHIVE does.
    entrypoint: tuple[str, ...] = ()
    command: tuple[str, ...] = ()
    environment: dict[str, str] = {}
    directory: str = "/"
    uid: int = 0
    gid: int = 0
    groups: tuple[int, ...] = ()
    stop_signal: str = "TERM"
    # Maps the configuration key of each TCP port on the host to the port in the image. The first
    # entry is the main port. If that is 0, it is the first port that the image opens.
    ports: dict[str, int] = {}
    volumes: tuple[str, ...] = ()  # The directories that are stored in the data directory.
    data_files: tuple[str, ...] = ()  # The same for single files, such as a database beside code.
    disposable: tuple[str, ...] = ()  # The paths whose contents an update may discard.
    config_files: dict[str, str] = {}  # Maps rendered files in config/ to paths in the image.
    static: dict[str, str] = {}  # Maps URL paths to the directories that the proxy serves.
    hosts: dict[str, str] = {}  # See host_names.py.
    secret_files: tuple[str, ...] = ()  # The paths whose contents the hooks supply.
    init: bool = False  # Whether a separate first process reaps the orphans.
    share_volumes: bool = False  # Whether an old and a new instance may use the volumes together.

    @property
    def may_overlap(self) -> bool:
        return self.share_volumes or not (self.volumes or self.data_files)

    def __post_init__(self) -> None:
        if not self.root_digest.isalnum():
            raise ValueError("root_digest is not hexadecimal")
        if not all(is_valid_host(name, target) for name, target in self.hosts.items()):
            raise ValueError("hosts has an invalid entry")
        for path in (
            *self.secret_files,
            *self.volumes,
            *self.data_files,
            *self.disposable,
            *self.config_files.values(),
            *self.static.values(),
            *(f"/{name}" for name in self.config_files),
        ):
            if not is_storable_path(path):
                raise ValueError(f"{path!r} is not a valid path")


def is_within(path: str, *directories: str) -> bool:
    """Return whether a path is one of the directories or lies below one."""
    return any(f"{path}/".startswith(f"{directory}/") for directory in directories)


def is_storable_path(path: str) -> bool:
    """Return whether a path is absolute and normalized, and can be a volume."""
    return (
        path.isprintable()
        and path != "/"
        and path == posixpath.normpath("/" + path.lstrip("/"))
        and not is_within(path, *KERNEL_DIRECTORIES)
    )


def read_image_settings(metadata: Metadata) -> ImageSettings | None:
    """Return the settings of a package's image, or None for a native package."""
    return _parse(metadata.service or "", f"service.toml of {metadata.ident}")


@lru_cache(maxsize=64)
def _parse(service_toml: str, subject: str) -> ImageSettings | None:
    from hart.toml import loads

    table = loads(service_toml, thing=subject).get("image")
    try:
        return None if table is None else msgspec.convert(table, ImageSettings)
    except msgspec.ValidationError as error:
        raise FormatError(subject, f"[image]: {error}", next="build the package again") from None
