"""Tests for reading the header and metadata of an artifact, a signed `.hart` package file."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.package import read_artifact
from steadlib.errors import FormatError, NotFoundError
from tests.support.packages.building import KEY, ident, make_artifact, metadata
from tests.support.paths import VECTORS

HARTS = VECTORS / "hart"


def test_header_and_metadata_are_read(tmp_path: Path) -> None:
    """The signature is not verified, so no key is needed."""
    meta = metadata(ident())
    path = make_artifact(tmp_path, meta)
    artifact = read_artifact(path)
    assert artifact.metadata == meta
    assert artifact.header.key == KEY.key
    assert (artifact.path, artifact.size) == (path, path.stat().st_size)


def test_real_habitat_package_is_read() -> None:
    artifact = read_artifact(HARTS / "neurosis-testapp3-0.1.0-20190327162559-x86_64-linux.hart")
    assert str(artifact.metadata.ident) == "neurosis/testapp3/0.1.0/20190327162559"
    assert artifact.metadata.tdeps[0].name in {"testapp2", "glibc"}
    assert not artifact.metadata.is_service


def test_missing_or_corrupt_artifact_is_refused(tmp_path: Path) -> None:
    with pytest.raises(NotFoundError):
        read_artifact(tmp_path / "nowhere")
    with pytest.raises(FormatError):
        read_artifact(HARTS / "bogus_and_corrupt.hart")
    path = make_artifact(tmp_path, metadata(ident()))
    data = path.read_bytes()
    path.write_bytes(data[: data.index(b"\n\n") + 2] + b"no archive at all")
    with pytest.raises(FormatError, match="damaged"):
        read_artifact(path)
