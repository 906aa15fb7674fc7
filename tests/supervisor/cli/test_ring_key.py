"""Tests of generating a ring key (a cluster's encryption key) and copying it to another host."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest


def stead(root: Path, *args: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "stead", *args, "--root", str(root)],
        input=stdin,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


@pytest.mark.slow
def test_imported_key_has_the_same_fingerprint_and_private_permissions(tmp_path: Path) -> None:
    generated = json.loads(
        stead(tmp_path / "a", "ring", "key", "generate", "prod", "--json").stdout
    )
    text = stead(tmp_path / "a", "ring", "key", "export", "prod").stdout
    assert text.startswith("SYM-SEC-1\nprod-")
    assert stead(tmp_path / "b", "ring", "key", "import", stdin=text).returncode == 0
    listed = json.loads(stead(tmp_path / "b", "ring", "key", "list", "--json").stdout)
    assert [row["fingerprint"] for row in listed] == [generated["fingerprint"]]
    assert Path(listed[0]["path"]).stat().st_mode & 0o077 == 0


def test_a_missing_key_and_an_invalid_name_are_errors(tmp_path: Path) -> None:
    missing = stead(tmp_path, "ring", "key", "export", "prod")
    assert (missing.returncode, missing.stdout) == (5, "")  # Not found.
    assert "stead ring key generate prod" in missing.stderr
    invalid = stead(tmp_path, "ring", "key", "generate", "../x")
    assert invalid.returncode == 3  # Invalid input.
    assert "Traceback" not in invalid.stderr
