"""Tests for the writable layer that captures a program's writes during a trial run."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from builder.detect.trial_run import layer
from builder.execution.sandbox.launch import Sandbox

CHANGES = (
    "cd {}; echo a >new; mkdir -p data/deep; echo b >data/deep/b; echo c >>kept/notes; "
    "rm kept/old; touch -c kept/same; mkdir kept/more"
)


@pytest.mark.parametrize("overlay", [True, False])
def test_layer_records_changes_and_leaves_the_package_unmodified(
    overlay: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The result is the same with overlayfs and with the fallback, which copies the package."""
    package, work = tmp_path / "package", tmp_path / "work"
    (package / "kept").mkdir(parents=True)
    work.mkdir()
    for name in ("notes", "old", "other"):
        (package / "kept" / name).write_text(name)
    if not overlay:
        monkeypatch.setattr(layer, "can_overlay", lambda _work: False)
    elif not layer.can_overlay(work):
        pytest.skip("no overlay in a user namespace here")
    writable_layer = layer.create_layer(package, work)
    assert (writable_layer.upper_dir is not None) is overlay
    base_sandbox = Sandbox(
        program="env", mounts=(), arguments=(), network=False, on_network_attempt=lambda: None
    )
    sandbox = writable_layer.wrap_sandbox(base_sandbox)
    subprocess.run(
        [
            sandbox.program,
            *sandbox.arguments,
            "sh",
            "-ec",
            CHANGES.format(writable_layer.visible_dir),
        ],
        check=True,
    )
    assert writable_layer.list_changes() == ["data/", "kept/more/", "kept/notes", "kept/old", "new"]
    assert sorted(path.name for path in package.rglob("*")) == ["kept", "notes", "old", "other"]
    assert (package / "kept/notes").read_text() == "notes"
