"""Extract a tar archive through the streaming extractor, `open_tar_sink`."""

from __future__ import annotations

from pathlib import Path

from hart.archive.tar_sink import open_tar_sink


def extract(data: bytes, root: Path) -> None:
    """Extract `data` into the new directory `root`, in chunks that straddle tar blocks."""
    root.mkdir()
    with open_tar_sink(root, thing="archive") as sink:
        for start in range(0, len(data), 999):
            sink(data[start : start + 999])
