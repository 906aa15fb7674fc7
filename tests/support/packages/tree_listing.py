"""DESCRIBE ME."""

from __future__ import annotations

from pathlib import Path


def listing(top: Path) -> dict[str, object]:
    return {
        str(path.relative_to(top)): (
            path.lstat().st_mode,
            int(path.lstat().st_mtime) if path.is_file() and not path.is_symlink() else 0,
            path.readlink() if path.is_symlink() else path.read_bytes() if path.is_file() else None,
        )
        for path in sorted(top.rglob("*"))
    }
