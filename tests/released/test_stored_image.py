"""The current code starts an image that an earlier release has built and run.

The image's program appends a line to a file in its volume and to one in its layer at each start.
"""

import os
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.builder.shared_caches import share_downloads
from tests.support.forked import STEAD
from tests.support.released.releases import RECORDINGS_DIR
from tests.support.released.stored import StoredData, allow_isolation, set_clock

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(600)]
CHECKS = sorted(
    path for path in RECORDINGS_DIR.glob("stored-*.toml") if "[[image]]" in path.read_text()
)


@pytest.mark.parametrize("checks_file", CHECKS, ids=lambda path: path.stem)
def test_an_image_keeps_its_volume_and_its_layer(checks_file: Path, tmp_path: Path) -> None:
    """The package of runc is too large to record. The recorded lock must give its ident again."""
    stored = StoredData(checks_file, tmp_path)
    build_root, plans = tmp_path / "build", tmp_path / "plans"
    share_downloads(build_root / "cache/src")
    env = {"STEAD_ROOT": str(build_root), "STEAD_KEYS": str(plans / "keys")}
    # The conda library's threads do not survive a fork, so this starts the installed program.
    command = [STEAD, "pkg", "build", ".", "--format=stead"]
    subprocess.run(command, cwd=plans / "counter", env=os.environ | env, check=True)
    (runtime,) = build_root.glob("cache/artifacts/*-conda-*.hart")
    stored.scenario.ok("pkg", "install", str(runtime), env=stored.env)

    clock = set_clock(stored.checks["recorded_at"])
    with allow_isolation(tmp_path), clock, closing(stored.scenario):
        stored.check_supervisor("image")

    service = tmp_path / "root/svc/counter"
    files = [service / "data/data/starts", *service.glob(".image/layers/*/files/app/notes.db")]
    assert [path.read_text() for path in files] == ["started\nstarted\n"] * 2
