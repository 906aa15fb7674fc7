"""Scripts that pip has written start on a host that has its Python elsewhere."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from pip._vendor.distlib.scripts import ScriptMaker

from builder.detect.python import INSTALL
from builder.source.lock.python import STARTS_PYTHON


@pytest.mark.parametrize("folder", ["/home/ann", "/home/Ann Lee", "/home/" + "long" * 40])
def test_the_path_of_the_build_is_removed(tmp_path: Path, folder: str) -> None:
    (scripts := tmp_path / "lib/bin").mkdir(parents=True)
    maker = ScriptMaker(None, str(scripts))
    maker.executable, maker.variants = f"{folder}/bin/python3", {""}
    maker.make("tool = tool:main")
    (scripts / "other").write_text(other := "#!/bin/sh\nexec python3 -m tool\n")
    written = (scripts / "tool").read_bytes()
    subprocess.run(["sh", "-ec", INSTALL[-1]], env={"out": str(tmp_path), "PATH": "/usr/bin:/bin"}, check=True)

    start = STARTS_PYTHON.match(written)
    assert start is not None
    assert (scripts / "tool").read_bytes() == b"#!/usr/bin/env python3" + written[start.end() :]
    assert folder.encode() in start[0]
    assert not written[start.end() :].startswith(b"\n'")
    assert (scripts / "other").read_text() == other
