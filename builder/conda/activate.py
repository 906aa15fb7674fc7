"""Give a build the constants and the PATH directories from conda's activation scripts.

They become part of the package that is built. The environment's own package cannot record them,
because the same lock must keep producing the same files.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path
from typing import Final

from builder.conda.core.activation import IGNORED, iter_path_variables, read_exports
from builder.execution.deps import ResolvedDependencies
from hart.installed.tree import InstalledPackage
from steadlib.files import translate_os_errors

# These variables belong to the host, or would also affect its programs.
RESERVED: Final = re.compile(r"HOME|LANG|TMPDIR|TZ|(LC|LD|SSL_CERT|XDG)_\w+|\w+_CA_(BUNDLE|CERTS)")
# Scripts keep the former values in variables with these words, for their deactivation.
# Most environments contain libxml2, which works without its catalog.
UNNEEDED: Final = re.compile(r"CONDA|BACKUP|XML_CATALOG")


def activate_environments(resolved: ResolvedDependencies) -> ResolvedDependencies:
    """Extend the metadata of each environment, without overriding any dependency's variable."""
    taken = {name for package in resolved.run for name in package.metadata.runtime_environment}
    activated = {
        package.path: _activate(package, taken, has_variables=package in resolved.run)
        for package in (*resolved.run_closure, *resolved.build_closure)
        if package.metadata.has_relocations
    }

    def get(package: InstalledPackage) -> InstalledPackage:
        return activated.get(package.path, package)

    return replace(
        resolved,
        build=tuple(map(get, resolved.build)),
        run=tuple(map(get, resolved.run)),
        build_closure=tuple(map(get, resolved.build_closure)),
        run_closure=tuple(map(get, resolved.run_closure)),
        aliases={name: get(package) for name, package in resolved.aliases.items()},
    )


def list_dropped_variables(tree: Path) -> set[str]:
    """Return the variables of an environment's scripts that Stead cannot apply."""
    scripts = _read_scripts(tree)
    paths = dict(iter_path_variables("\n".join(scripts), str(tree)))
    return {
        name
        for name, value in read_exports(scripts, str(tree)).items()
        if (value is None or RESERVED.fullmatch(name))
        and not (name in paths or UNNEEDED.search(name))
    }


def _activate(
    package: InstalledPackage, taken: Collection[str], *, has_variables: bool
) -> InstalledPackage:
    metadata, prefix = package.metadata, str(package.path)
    exports = read_exports(_read_scripts(package.path), prefix)
    directories = [
        str(path)
        for path in map(Path, (exports.get("PATH") or "").split(":"))
        if path.is_relative_to(prefix) and ".." not in path.parts and path.is_dir()
    ]
    variables = dict(metadata.runtime_environment)
    for name, value in exports.items() if has_variables else ():
        is_excluded = IGNORED.fullmatch(name) or RESERVED.fullmatch(name) or UNNEEDED.search(name)
        if value is None or is_excluded or name in taken:
            continue
        # A program could not create a missing path in the package.
        if not value.startswith(prefix) or any(Path(part).exists() for part in value.split(":")):
            variables[name] = value
    path = tuple(dict.fromkeys([*metadata.path, *directories]))
    return replace(package, metadata=replace(metadata, path=path, runtime_environment=variables))


def _read_scripts(tree: Path) -> list[str]:
    with translate_os_errors(tree):
        files = sorted(tree.glob("etc/conda/activate.d/*.sh"))
        return [file.read_text("utf-8", "replace") for file in files]
