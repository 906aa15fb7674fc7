"""Make a package that names its build's root directory installable under any root.

A plan.sh writes the paths of its dependencies and its service into scripts, because Habitat's root
is always /hab. A deployment builds under a private root, so these paths are changed to /hab here,
and listed for hart/installed/relocation.py, which adapts them to any other root.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

from hart.archive.members import moved
from hart.ident import Ident
from hart.installed.relocation import RELOCATIONS_NAME, Relocation, render_relocations, replace_root
from hart.root import DEFAULT_ROOT, Root
from steadlib.files import translate_os_errors, walk

COMPILED_MAGIC: Final = (b"\x7fELF", b"!<arch>\n")
RUST_MARKER: Final = b"/rustc/"  # Rust's strings have a length, so they cannot be shortened.


def publish_root_paths(
    tree: Path, ident: Ident, root: Root, is_harmless: Callable[[Path], bool]
) -> bool:
    """Rewrite a package's tree, and return whether installers must adapt it to their root.

    `is_harmless` tells whether a binary works without the paths that it mentions. If some other
    binary cannot be rewritten, nothing changes.
    """
    old, new = str(root.path), str(DEFAULT_ROOT)
    own_paths = [os.fsencode(f"{old}/{kind}/") for kind in ("pkgs", "svc")]
    default_paths = [os.fsencode(f"{new}/{kind}/") for kind in ("pkgs", "svc")]
    relocations, links, has_harmless_paths = [], [], False
    with translate_os_errors(tree):
        for name, entry in walk(tree):
            path = tree / name
            if entry.is_symlink() and path.readlink().is_relative_to(root.pkgs):
                links.append(path)
            if not entry.is_file(follow_symlinks=False):
                continue
            data = path.read_bytes()
            names_root = any(text in data for text in own_paths)
            if b"\0" not in data:
                if names_root or any(text in data for text in default_paths):
                    relocations.append(Relocation(name, 0))
            elif names_root and (path.suffix == ".pyc" or is_harmless(path)):
                has_harmless_paths = True
            elif names_root and data.startswith(COMPILED_MAGIC) and RUST_MARKER not in data:
                relocations.append(Relocation(name, len(os.fsencode(root.package(ident)))))
            elif names_root:
                return False
        if not (relocations or links or has_harmless_paths):
            return False
        for name, room in relocations:
            path = tree / name
            mode, data = path.stat().st_mode, path.read_bytes()
            path.unlink()  # The file may be read-only, or have other hard links.
            path.write_bytes(replace_root(data, old, new, is_binary=room > 0))
            path.chmod(mode)
        for path in links:
            target = moved(str(path.readlink()), before=old, after=new)
            path.unlink()
            path.symlink_to(target)
        (tree / RELOCATIONS_NAME).write_bytes(render_relocations(relocations))
    return True
