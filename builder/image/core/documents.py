"""The JSON documents of the OCI image format, with Docker's addition of a health check."""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from hart.target import Target
from steadlib.errors import FormatError

Digest = Annotated[str, Meta(pattern=r"\A(sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128})\Z")]


class Platform(Struct, frozen=True):
    os: str
    architecture: str
    variant: str = ""

    def __str__(self) -> str:
        return f"{self.os}/{self.architecture}"


class Descriptor(Struct, frozen=True):
    digest: Digest
    size: int
    platform: Platform | None = None
    annotations: dict[str, str] | None = None

    @property
    def is_attachment(self) -> bool:
        """Whether this is an attestation or a signature that `docker save` lists with its image."""
        return "io.containerd.manifest.subject" in (self.annotations or ())

    @property
    def path(self) -> str:
        return f"blobs/{self.digest.replace(':', '/')}"


class Manifest(Struct, frozen=True):
    """An index, which has `manifests`, or the manifest of one image."""

    manifests: tuple[Descriptor, ...] | None = None
    config: Descriptor | None = None
    layers: tuple[Descriptor, ...] | None = None


class SavedImage(Struct, frozen=True, rename="pascal"):
    """An entry in the manifest.json that `docker save` writes."""

    config: str
    layers: tuple[str, ...] | None = None


class Healthcheck(Struct, frozen=True, rename="pascal"):
    """A HEALTHCHECK. Durations are in nanoseconds, and 0 selects Docker's default."""

    test: tuple[str, ...] | None = None
    interval: int = 0
    timeout: int = 0
    start_period: int = 0
    retries: int = 0


class RunConfig(Struct, frozen=True, rename="pascal"):
    user: str | None = None
    exposed_ports: dict[str, object] | None = None
    env: tuple[str, ...] | None = None
    entrypoint: tuple[str, ...] | None = None
    cmd: tuple[str, ...] | None = None
    volumes: dict[str, object] | None = None
    working_dir: str | None = None
    stop_signal: str | None = None
    healthcheck: Healthcheck | None = None
    shell: tuple[str, ...] | None = None


class RootFs(Struct, frozen=True):
    diff_ids: tuple[Digest, ...] | None = None


class ImageConfig(Struct, frozen=True):
    os: str
    architecture: str
    rootfs: RootFs
    config: RunConfig | None = None


def decode[T](data: bytes, kind: type[T], subject: str) -> T:
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise FormatError(subject, f"is not part of a valid image: {error}") from None


def get_platform(target: Target) -> str:
    return "linux/arm64" if target.startswith("aarch64") else "linux/amd64"
