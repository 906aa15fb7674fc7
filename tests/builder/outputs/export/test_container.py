"""An exported image runs. tests/plans/test_stead.py tests this with Stead instead of a stub."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from builder.cli.export import container
from builder.outputs.export.container import group_into_layers
from tests.support.builder.containers import Container, impossible
from tests.support.builder.exports import export, stocked


def test_beyond_the_limit_the_lowest_packages_share_a_layer() -> None:
    packages = [object() for _ in range(5)]
    assert [len(group) for group in group_into_layers(packages, 3)] == [3, 1, 1]  # type: ignore[arg-type]
    assert [len(group) for group in group_into_layers(packages, 5)] == [1] * 5  # type: ignore[arg-type]


@pytest.mark.slow
@pytest.mark.skipif(bool(impossible()), reason=impossible())
def test_an_image_is_reproducible_and_runs_its_entry_point_as_process_1(tmp_path: Path) -> None:
    """Not as root, with the configuration from the environment."""
    workshop = stocked(tmp_path)
    written = export(container, workshop, tmp_path / "web.tar")
    assert export(container, workshop, tmp_path / "again.tar")["digest"] == written["digest"]
    assert (tmp_path / "again.tar").read_bytes() == (tmp_path / "web.tar").read_bytes()
    assert written["layers"] == 4
    image = Container(tmp_path / "web.tar", tmp_path / "run")
    assert image.config["ExposedPorts"] == {"8080/tcp": {}}
    assert image.start({"HAB_WEB": "port=1"}, tmp_path / "output").wait(20) == 0
    assert (tmp_path / "output").read_text() == "1 42 sup run acme/web port=1\n"
    if shutil.which("skopeo"):
        told = subprocess.run(
            ["skopeo", "inspect", f"oci-archive:{tmp_path}/web.tar:1.0.0"],
            capture_output=True,
            text=True,
            check=True,
        )
        assert json.loads(told.stdout)["Digest"] == written["digest"]
