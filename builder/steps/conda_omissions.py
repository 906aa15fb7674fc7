"""Find the libraries and variables that a linked environment expects, but does not get."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Final

from builder.runtimes.shared_libraries.base_system import BASE_LIBRARIES
from builder.runtimes.shared_libraries.programs import map_elf_file, may_be_elf_file
from steadlib.files import translate_os_errors, walk
from steadlib.linux import elf
from steadlib.listing import summarize_names

# Scripts keep the former values in variables with these words, for their deactivation.
# Most environments contain libxml2, which works without its catalog.
EXPORT: Final = re.compile(r"(?m)^\s*export\s+(?!\w*(?:CONDA|BACKUP|XML_CATALOG))([A-Z]\w*)=")
LISTED_LIBRARIES_MAX: Final = 8


def describe_omissions(tree: Path, variables: Collection[str]) -> Iterator[str]:
    """Yield a warning for each kind of omission. The environment sets `variables`."""
    with translate_os_errors(tree):
        libraries = _list_missing_libraries(tree)
        scripts = [
            file.read_text("utf-8", "replace") for file in tree.glob("etc/conda/activate.d/*.sh")
        ]
    if libraries:
        yield (
            "the conda-forge packages need libraries that hosts may lack: "
            f"{summarize_names(libraries, limit=LISTED_LIBRARIES_MAX)}; next: if you use these "
            "files, add the libraries' packages to deps"
        )
    if names := sorted(set(EXPORT.findall("\n".join(scripts))).difference(variables)):
        yield (
            f"the scripts in etc/conda/activate.d would also change {', '.join(names)}; "
            "next: if a program needs that, export the variable in your command"
        )


def _list_missing_libraries(tree: Path) -> list[str]:
    present, users = set(BASE_LIBRARIES), dict[str, str]()
    for path, entry in walk(tree):
        present.add(entry.name)
        if entry.name.startswith("libtk"):  # Every Python brings Tk, which needs a desktop.
            continue
        if entry.is_file(follow_symlinks=False) and may_be_elf_file(path, entry):
            with map_elf_file(entry.path) as data:
                if binary := elf.parse_binary(data):
                    users |= {Path(name).name: path for name in binary.needed}
    return [f"{name} (for {users[name]})" for name in sorted(users.keys() - present)]
