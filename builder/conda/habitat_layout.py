"""Give a linked environment the files of the `core` packages that it replaces."""

from __future__ import annotations

import hashlib
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from builder.conda.core.habitat_defaults import Defaults
from hart.installed.relocation import Relocation

SCRIPTS_DIR: Final = Path(__file__).with_name("habitat_files")


def hash_file_changes(changes: Sequence[Defaults]) -> str:
    """Return a digest of everything that the changes write, or "" if there are none."""
    if not changes:
        return ""
    digest = hashlib.sha256()
    for entry in changes:
        parts = (entry.archive, entry.scripts, entry.copies, entry.removed, entry.exported)
        digest.update(msgspec.json.encode(parts))
        for script in entry.scripts.values():
            digest.update((SCRIPTS_DIR / script).read_bytes())
    return digest.hexdigest()


def apply_file_changes(
    tree: Path, changes: Sequence[Defaults], relocations: Sequence[Relocation]
) -> list[Relocation]:
    """Change the files in `tree`, and return those that then contain the prefix."""
    rooms = dict(relocations)
    for entry in changes:
        for name, source in entry.copies.items():
            if (tree / source).exists() and not (tree / name).exists():
                _copy(tree, source, name)
                rooms |= {
                    name + path.removeprefix(source): room
                    for path, room in rooms.items()
                    if Path(path).is_relative_to(source)
                }
        for name in (*entry.removed, *entry.scripts):
            (tree / name).unlink(missing_ok=True)
            rooms.pop(name, None)
        for name, script in entry.scripts.items():
            (tree / name).parent.mkdir(exist_ok=True)
            shutil.copyfile(SCRIPTS_DIR / script, tree / name)
            (tree / name).chmod(0o755)
    return [Relocation(path, room) for path, room in rooms.items()]


def _copy(tree: Path, source: str, name: str) -> None:
    """Copy a file or directory. A link stays a link, so it must stay in its directory."""
    (tree / name).parent.mkdir(exist_ok=True)
    if (tree / source).is_dir():
        shutil.copytree(tree / source, tree / name)
    else:
        shutil.copy(tree / source, tree / name, follow_symlinks=False)
