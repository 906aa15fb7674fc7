"""Tell the binaries of published Python wheels from those that a build has compiled."""

from __future__ import annotations

from pathlib import Path, PurePosixPath


def is_from_published_wheel(tree: Path, name: str) -> bool:
    """Return whether an installed manylinux wheel lists a file. pip's own builds lack that tag."""
    path = PurePosixPath(name)
    return any(
        "manylinux" in _read_text(metadata / "WHEEL")
        and f"{path.relative_to(parent)}," in _read_text(metadata / "RECORD")
        for parent in path.parents
        for metadata in (tree / parent).glob("*.dist-info")
    )


def _read_text(path: Path) -> str:
    return path.read_text("utf-8", "replace") if path.is_file() else ""
