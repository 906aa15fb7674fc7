"""Take snapshots of directory trees so that tests can compare them."""

from __future__ import annotations

from pathlib import Path


def snapshot_tree(top: Path) -> dict[str, object]:
    """Map each relative path to its mode, mtime, and content or symlink target."""
    return {
        str(path.relative_to(top)): (
            path.lstat().st_mode,
            int(path.lstat().st_mtime) if path.is_file() and not path.is_symlink() else 0,
            path.readlink() if path.is_symlink() else path.read_bytes() if path.is_file() else None,
        )
        for path in sorted(top.rglob("*"))
    }
