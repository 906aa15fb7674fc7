"""The services that Compose files declare. Paths are relative to the application's directory."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from msgspec import Struct, field

from builder.detect.compose_selection import Selection
from builder.detect.unread import Unread


class Build(Struct, frozen=True):
    """How an image is built. `dockerfile` is relative to `context`."""

    context: str = "."
    dockerfile: str = "Dockerfile"
    target: str = ""
    args: Mapping[str, str] = field(default_factory=dict)
    unset_args: Mapping[str, str] = field(default_factory=dict)  # Maps arguments to variables.
    secrets: Mapping[str, str] = field(default_factory=dict)  # Maps IDs to variables or files.
    overrides: Mapping[str, str] = field(default_factory=dict)  # As in Service.


@dataclass(frozen=True, slots=True)
class PublishedPort:
    target: int
    published: str = ""
    protocol: str = "tcp"
    is_loopback: bool = dataclasses.field(default=False, compare=False)


class Mount(Struct, frozen=True):
    """An entry of `volumes`. `kind` is "volume", "bind" or "tmpfs".

    The `source` of a bind is relative to the last of the merged files.
    """

    target: str
    source: str = ""
    kind: str = "volume"
    is_read_only: bool = False


@dataclass(slots=True, kw_only=True)
class Service:
    """A service, merged with the services that it extends.

    `environment` includes the variables of the readable `env_files`. `unset` names the variables
    in it that the user must supply: they are empty or contain an unresolved reference.
    `entrypoint`, `command` and `healthcheck` are None if the image's setting applies, and empty if
    it is disabled. `depends_on` maps services to conditions. `samples` holds example or private
    values of unset variables, and `absent_files` the names in each private or missing `env_file`.
    `overrides` holds the values that the private .env file puts in place of declared defaults.
    """

    name: str
    image: str = ""
    build: Build | None = None
    ports: list[PublishedPort] = dataclasses.field(default_factory=list)
    expose: list[PublishedPort] = dataclasses.field(default_factory=list)
    volumes: list[Mount] = dataclasses.field(default_factory=list)
    environment: dict[str, str] = dataclasses.field(default_factory=dict)
    unset: set[str] = dataclasses.field(default_factory=set)
    env_files: list[str] = dataclasses.field(default_factory=list)
    entrypoint: tuple[str, ...] | None = None
    command: tuple[str, ...] | None = None
    healthcheck: tuple[str, ...] | None = None
    health_options: dict[str, str] = dataclasses.field(default_factory=dict)  # Such as `interval`.
    user: str = ""
    working_dir: str = ""
    profiles: list[str] = dataclasses.field(default_factory=list)
    depends_on: dict[str, str] = dataclasses.field(default_factory=dict)
    restart: str = ""
    replicas: int = 1
    privileged: bool = False
    init: bool = False
    has_access_labels: bool = False
    stop_signal: str = ""
    stop_grace_period: str = ""
    base_image: str = ""  # The image, or the one that a single-stage Dockerfile extends.
    aliases: list[str] = dataclasses.field(default_factory=list)
    limits: dict[str, str] = dataclasses.field(default_factory=dict)
    secrets: dict[str, str] = dataclasses.field(default_factory=dict)  # Maps paths to names.
    samples: dict[str, str] = dataclasses.field(default_factory=dict)
    overrides: dict[str, str] = dataclasses.field(default_factory=dict)
    absent_files: dict[str, list[str]] = dataclasses.field(default_factory=dict)
    skipped_keys: list[str] = dataclasses.field(default_factory=list)
    unread: list[Unread] = dataclasses.field(default_factory=list)

    @property
    def pulled_name(self) -> str:
        return get_image_name(self.base_image)

    @property
    def words(self) -> tuple[str, ...]:
        return (*(self.entrypoint or ()), *(self.command or ()))


class ComposeFile(Struct, frozen=True):
    """The services of merged files. `unread` excludes the entries that each service has for itself.

    `sources` adds the included and extended files to the selected ones. `doubt` says why the
    selection may be wrong, and `rivals` are the other files that the user may have meant.
    """

    services: Mapping[str, Service]
    unread: tuple[Unread, ...]
    selection: Selection = field(default_factory=Selection)
    sources: tuple[str, ...] = ()
    doubt: str = ""
    rivals: Sequence[str] = ()

    @property
    def path(self) -> str:
        """The last of the merged files, which stands for all of them in messages."""
        return self.selection.paths[-1] if self.selection.paths else ""


def get_image_name(reference: str) -> str:
    """Return a reference without its registry, namespace, tag and digest."""
    return re.split("[:@]", reference.rpartition("/")[2])[0]


def to_variable(name: str) -> str:
    return re.sub(r"\W|^(?=\d)", "_", name, flags=re.ASCII).upper()
