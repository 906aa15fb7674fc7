"""Tests for the OCI and Docker metadata of an exported container image."""

from __future__ import annotations

import json

import pytest

from builder.outputs.export import image
from builder.outputs.export.image import Layer, Process
from hart.target import Target

LAYERS = [Layer(digest="a" * 64, size=5, diff_id="b" * 64, made_by="acme/web")]
PROCESS = Process(
    entrypoint=("/usr/bin/stead", "sup", "run", "acme/web"),
    user="42:42",
    environment={"A": "b"},
    ports=(8080,),
    health=("ok",),
)


def test_image_config_describes_platform_layers_and_process() -> None:
    config = json.loads(
        image.render_config(
            PROCESS, LAYERS, target=Target.AARCH64_LINUX, labels={"x": "y"}, time_s=0
        )
    )
    assert (config["architecture"], config["os"], config["created"]) == (
        "arm64",
        "linux",
        "1970-01-01T00:00:00Z",
    )
    assert config["rootfs"] == {"type": "layers", "diff_ids": ["sha256:" + "b" * 64]}
    assert config["config"]["ExposedPorts"] == {"8080/tcp": {}}
    assert config["config"]["Healthcheck"]["Test"] == ["CMD", "ok"]
    assert "A=b" in config["config"]["Env"]


def test_oci_and_docker_indexes_list_all_tags() -> None:
    index = json.loads(
        image.render_index(
            manifest_digest="c" * 64,
            size=9,
            name="acme/web",
            tags=["1", "latest"],
            target=Target.X86_64_LINUX,
        )
    )
    names = [manifest["annotations"]["io.containerd.image.name"] for manifest in index["manifests"]]
    assert names == ["docker.io/acme/web:1", "docker.io/acme/web:latest"]
    docker = json.loads(
        image.render_docker_index("d" * 64, LAYERS, name="acme/web", tags=["1", "latest"])
    )
    assert docker == [
        {
            "Config": f"blobs/sha256/{'d' * 64}",
            "RepoTags": ["acme/web:1", "acme/web:latest"],
            "Layers": [f"blobs/sha256/{'a' * 64}"],
        }
    ]


@pytest.mark.parametrize(
    ("name", "full"),
    [
        ("web", "docker.io/library/web"),
        ("acme/web", "docker.io/acme/web"),
        ("localhost/web", "localhost/web"),
        ("r.org:5/w", "r.org:5/w"),
    ],
)
def test_name_without_a_registry_defaults_to_docker_hub(name: str, full: str) -> None:
    assert image.qualify_name(name) == full
