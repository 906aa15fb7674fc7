"""Replace the aliases of dependencies in a package's templates with the packages behind them.

`{{pkgPathFor "conda:ffmpeg"}}` becomes `{{pkgPathFor "acme/conda-ffmpeg/VERSION/RELEASE"}}`, so
supervisors of any version, including Habitat's, can render it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from builder.execution.deps import ResolvedDependencies
from builder.plan.conda_dependency import CONDA_PREFIX
from hart.archive.members import READ_BY_US
from hart.ident import Ident
from steadlib.errors import PlanError
from steadlib.files import translate_os_errors, walk

# Matches the package in `pkgPathFor "core/node"`, whose quotes are escaped in service.toml, and in
# `hab pkg path core/node`.
REFERENCE: Final = re.compile(
    rb"""(pkgPathFor\s+\\?["']|\b(?:hab|stead) pkg (?:path|exec) ["']?)([\w:/.+,-]+)"""
)


def replace_aliases(template: bytes, idents: Mapping[str, Ident]) -> bytes:
    def replace_reference(match: re.Match[bytes]) -> bytes:
        name = match[2].decode()
        is_conda = name.startswith(CONDA_PREFIX)
        ident = idents.get(name.partition("/")[0] if is_conda else name)
        if is_conda and ident is None:
            raise PlanError(
                name,
                "is used in a template, but is not a runtime dependency",
                next="add it to the plan's deps",
            )
        return match[1] + str(ident).encode() if ident else match[0]

    return REFERENCE.sub(replace_reference, template)


def resolve_template_aliases(tree: Path, dependencies: ResolvedDependencies) -> None:
    """Rewrite the hooks, configuration templates, probes and checks in a package's tree."""
    idents = {
        alias: package.ident
        for alias, package in dependencies.aliases.items()
        if package in dependencies.run
    }
    if not dependencies.aliases:
        return
    with translate_os_errors(tree):
        paths = [tree / name for name in (*READ_BY_US, "service.toml", "checks.toml")]
        directories = [path for path in paths if path.is_dir() and not path.is_symlink()]
        paths += [directory / name for directory in directories for name, _ in walk(directory)]
        for path in paths:
            if path.is_file() and not path.is_symlink():
                template = path.read_bytes()
                if (resolved := replace_aliases(template, idents)) != template:
                    mode = path.stat().st_mode
                    path.unlink()
                    path.write_bytes(resolved)
                    path.chmod(mode)
