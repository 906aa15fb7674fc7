"""Generate the configuration, manifest and indexes of a container image.

The documents follow version 1.1 of the OCI image specification, with Docker's health check
extension. The index for `docker load` and Podman refers to the same files as the OCI index, so one
archive works with all of these tools.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final

from msgspec import Struct

from hart.target import Target

MANIFEST_MEDIA_TYPE: Final = "application/vnd.oci.image.manifest.v1+json"
INDEX_MEDIA_TYPE: Final = "application/vnd.oci.image.index.v1+json"
CONFIG_MEDIA_TYPE: Final = "application/vnd.oci.image.config.v1+json"
LAYER_MEDIA_TYPE: Final = "application/vnd.oci.image.layer.v1.tar+gzip"
ARCHITECTURES: Final = {Target.X86_64_LINUX: "amd64", Target.AARCH64_LINUX: "arm64"}
PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
SECOND: Final = 1_000_000_000  # The image configuration expresses durations in nanoseconds.


@dataclass(frozen=True, slots=True, kw_only=True)
class Layer:
    """A compressed image layer.

    `digest` and `size` describe the compressed file, and `diff_id` is the digest of its
    uncompressed content. Both digests are hexadecimal SHA-256 values.
    """

    digest: str
    size: int
    diff_id: str
    made_by: str  # The layer's description in the image's history.


class Process(Struct, frozen=True, kw_only=True):
    """The settings of the process that a container runs."""

    entrypoint: tuple[str, ...]
    user: str
    environment: Mapping[str, str]
    ports: tuple[int, ...]
    health: tuple[str, ...]


def render_config(
    process: Process,
    layers: Sequence[Layer],
    *,
    target: Target,
    labels: Mapping[str, str],
    time_s: int,
) -> bytes:
    """Generate the image configuration, whose SHA-256 digest is the image ID."""
    created = format_timestamp(time_s)
    return encode_json(
        {
            "created": created,
            "architecture": ARCHITECTURES[target],
            "os": "linux",
            "config": {
                "User": process.user,
                "ExposedPorts": {f"{port}/tcp": {} for port in sorted(process.ports)},
                "Env": [
                    f"{name}={value}"
                    for name, value in sorted({"PATH": PATH, **process.environment}.items())
                ],
                "Entrypoint": [*process.entrypoint],
                "WorkingDir": "/",
                "Labels": dict(labels),
                "StopSignal": "SIGTERM",
                "Healthcheck": {
                    "Test": ["CMD", *process.health],
                    "Interval": 30 * SECOND,
                    "Timeout": 10 * SECOND,
                    "StartPeriod": 60 * SECOND,
                    "Retries": 3,
                },
            },
            "rootfs": {
                "type": "layers",
                "diff_ids": [f"sha256:{layer.diff_id}" for layer in layers],
            },
            "history": [{"created": created, "created_by": layer.made_by} for layer in layers],
        }
    )


def render_manifest(
    config: bytes, config_digest: str, layers: Sequence[Layer], *, labels: Mapping[str, str]
) -> bytes:
    return encode_json(
        {
            "schemaVersion": 2,
            "mediaType": MANIFEST_MEDIA_TYPE,
            "config": {
                "mediaType": CONFIG_MEDIA_TYPE,
                "digest": f"sha256:{config_digest}",
                "size": len(config),
            },
            "layers": [
                {
                    "mediaType": LAYER_MEDIA_TYPE,
                    "digest": f"sha256:{layer.digest}",
                    "size": layer.size,
                }
                for layer in layers
            ],
            "annotations": {
                name: value
                for name, value in labels.items()
                if name.startswith("org.opencontainers.")
            },
        }
    )


def render_index(
    manifest_digest: str, size: int, *, name: str, tags: Sequence[str], target: Target
) -> bytes:
    """Generate index.json, which lists the image once for each tag."""
    platform = {"architecture": ARCHITECTURES[target], "os": "linux"}
    return encode_json(
        {
            "schemaVersion": 2,
            "mediaType": INDEX_MEDIA_TYPE,
            "manifests": [
                {
                    "mediaType": MANIFEST_MEDIA_TYPE,
                    "digest": f"sha256:{manifest_digest}",
                    "size": size,
                    "platform": platform,
                    "annotations": {
                        "org.opencontainers.image.ref.name": tag,
                        "io.containerd.image.name": f"{qualify_name(name)}:{tag}",
                    },
                }
                for tag in tags
            ],
        }
    )


def render_docker_index(
    config_digest: str, layers: Sequence[Layer], *, name: str, tags: Sequence[str]
) -> bytes:
    """Generate manifest.json in the format that `docker save` writes."""
    blobs = "blobs/sha256/"
    names = [f"{name}:{tag}" for tag in tags]
    return encode_json(
        [
            {
                "Config": blobs + config_digest,
                "RepoTags": names,
                "Layers": [blobs + layer.digest for layer in layers],
            }
        ]
    )


def qualify_name(name: str) -> str:
    """Return a fully qualified image name, using Docker Hub as the default registry."""
    first, slash, _ = name.partition("/")
    if slash and ("." in first or ":" in first or first == "localhost"):
        return name
    return f"docker.io/{name}" if slash else f"docker.io/library/{name}"


def encode_json(data: Any) -> bytes:
    return json.dumps(data, separators=(",", ":"), sort_keys=True, ensure_ascii=False).encode()


def format_timestamp(time_s: int) -> str:
    return datetime.fromtimestamp(time_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
