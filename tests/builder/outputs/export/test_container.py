"""Tests for exporting a container image.

The image contains a stub of Stead. tests/plans/test_stead.py runs one with the real program.
"""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from builder.cli.export import container
from builder.outputs.export.container import group_into_layers
from tests.support.builder.containers import Container, find_container_obstacle
from tests.support.builder.exports import create_export_workshop, export


def test_first_packages_share_a_layer_when_the_layer_limit_is_exceeded() -> None:
    packages = [object() for _ in range(5)]
    assert [len(group) for group in group_into_layers(packages, limit=3)] == [3, 1, 1]  # type: ignore[arg-type]
    assert [len(group) for group in group_into_layers(packages, limit=5)] == [1] * 5  # type: ignore[arg-type]


@pytest.mark.slow
@pytest.mark.skipif(bool(find_container_obstacle()), reason=find_container_obstacle())
def test_an_image_is_reproducible_and_runs_its_entry_point_as_process_1(tmp_path: Path) -> None:
    """The process runs as an unprivileged user and is configured through the environment."""
    workshop = create_export_workshop(tmp_path)
    report = export(container, workshop, tmp_path / "web.tar")
    assert export(container, workshop, tmp_path / "again.tar")["digest"] == report["digest"]
    assert (tmp_path / "again.tar").read_bytes() == (tmp_path / "web.tar").read_bytes()
    # The layers hold the host's files, Stead, acme/web, and the users and directories.
    assert report["layers"] == 4
    image = Container(tmp_path / "web.tar", tmp_path / "run")
    assert image.config["ExposedPorts"] == {"8080/tcp": {}}
    assert image.start({"HAB_WEB": "port=1"}, tmp_path / "output").wait(20) == 0
    # The stub prints its PID, its UID, its arguments and $HAB_WEB.
    assert (tmp_path / "output").read_text() == "1 42 sup run acme/web port=1\n"
    if shutil.which("skopeo"):
        inspection = subprocess.run(
            ["skopeo", "inspect", f"oci-archive:{tmp_path}/web.tar:1.0.0"],
            capture_output=True,
            text=True,
            check=True,
        )
        assert json.loads(inspection.stdout)["Digest"] == report["digest"]
