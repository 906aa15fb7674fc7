"""Compute the environment variables for build steps.

Only PATH is taken from the caller's environment, so that steps can find the host's tools. Tokens,
keys and proxy settings are not passed on.

PATH is assembled in this order:
- The package's own bin directories.
- Direct build dependencies, then direct runtime dependencies.
- Transitive build dependencies, then transitive runtime dependencies.
- The host's PATH.

Compiler flags come from direct dependencies only.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path

from msgspec import Struct

from builder.execution.deps import ResolvedDependencies
from builder.execution.environment_merge import merge_environments
from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from hart.target import host_target

SERVICE_DIRECTORIES = ("config", "config_install", "data", "files", "static", "var")
REPRODUCIBILITY_VARIABLES = {
    "LC_ALL": "C.UTF-8",
    "TZ": "UTC",
    "TERM": "dumb",
    "PYTHONHASHSEED": "0",
    "PYTHONDONTWRITEBYTECODE": "1",
}
HOST_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class BuildPaths(Struct, frozen=True, kw_only=True):
    """The absolute paths of one build's directories.

    The files under `destdir` + `prefix` become the package.
    """

    prefix: Path
    destdir: Path
    src: Path
    sources: Path
    plan_dir: Path
    context_dir: Path
    home: Path
    tmp: Path

    @classmethod
    def at(cls, work: Path, *, prefix: Path, plan_dir: Path, context_dir: Path) -> BuildPaths:
        """Return the paths for a build whose working directories are under `work`."""
        work_dirs = {name: work / name for name in ("src", "sources", "home", "tmp")}
        return cls(
            prefix=prefix,
            destdir=work / "out",
            plan_dir=plan_dir,
            context_dir=context_dir,
            **work_dirs,
        )

    @property
    def out(self) -> Path:
        return self.destdir / self.prefix.relative_to("/")

    def service(self, name: str) -> Path:
        """Return the service's directory, which symlinks in the package may point to."""
        root = self.prefix.parents[4]  # The prefix is ROOT/pkgs/ORIGIN/NAME/VERSION/RELEASE.
        return root / "svc" / name


def release_to_epoch(release: str) -> int:
    """Convert a release, which is a 14-digit UTC time, to a Unix timestamp.

    Raise ValueError if the release is not a valid time.
    """
    century, year, month, day, hour, minute, second = (
        int(release[offset : offset + 2]) for offset in range(0, 14, 2)
    )
    moment = datetime(100 * century + year, month, day, hour, minute, second, tzinfo=UTC)
    return int(moment.timestamp())


def epoch_to_release(epoch_s: float) -> str:
    """Convert a Unix timestamp to a release."""
    return time.strftime("%Y%m%d%H%M%S", time.gmtime(epoch_s))


def select_native(packages: Iterable[InstalledPackage]) -> list[InstalledPackage]:
    """Return the packages whose programs can run on this machine."""
    return [package for package in packages if package.metadata.target == host_target()]


def list_step_variables(deps: ResolvedDependencies) -> list[Mapping[str, str]]:
    """Return the variables of each dependency, of which later ones take precedence.

    Build tools from conda-forge come first in PATH, so JAVA_HOME and the like must name them too.
    """
    return [
        dep.metadata.runtime_environment for dep in select_native([*deps.direct, *deps.conda_tools])
    ]


def build_search_path(own_dirs: Sequence[Path], deps: ResolvedDependencies, host: str) -> str:
    """Build the value of PATH, keeping only the first occurrence of each directory."""
    groups = (deps.build, deps.run, deps.build_closure, deps.run_closure)
    directories = [str(path) for path in own_dirs]
    directories += [
        directory
        for group in groups
        for dep in select_native(group)
        for directory in dep.metadata.path
    ]
    directories += [part for part in host.split(":") if part.startswith("/")]
    return ":".join(deduplicate(directories))


def build_environment(
    ident: Ident,
    target: str,
    paths: BuildPaths,
    deps: ResolvedDependencies,
    *,
    host_path: str | None,
    jobs: int,
    lib_dirs: Iterable[str] = (),
) -> dict[str, str]:
    """Return the environment for a shell step. `ident` must be fully qualified."""
    assert ident.version is not None, ident
    assert ident.release is not None, ident
    inherited = merge_environments(
        list_step_variables(deps),
        own={},
        push={},
        settings={},
    )
    run_path = [str(paths.prefix / directory) for directory in lib_dirs] + [
        path for dep in deps.run for path in dep.metadata.ld_run_path
    ]
    cflags = " ".join(
        deduplicate([dep.metadata.cflags for dep in deps.direct if dep.metadata.cflags])
    )
    if deps.aliases and cflags:
        # Debug information would name the dependencies' headers, and tie the package to this root.
        cflags += f" -ffile-prefix-map={paths.prefix.parents[3]}/=pkgs/"
    if any(dep.metadata.has_relocations for dep in (*deps.run_closure, *deps.build)):
        # setuptools and configure scripts drop their own optimization if these variables are set.
        optimized_flags = f"-O2 {cflags}".strip()
    else:
        optimized_flags = cflags
    return inherited | {
        "PATH": build_search_path([paths.prefix / "bin"], deps, host_path or HOST_PATH),
        "HOME": str(paths.home),
        "TMPDIR": str(paths.tmp),
        # Inside another checkout, `git apply` would silently skip the files of a patch.
        "GIT_CEILING_DIRECTORIES": str(paths.src.parent),
        **REPRODUCIBILITY_VARIABLES,
        "SOURCE_DATE_EPOCH": str(release_to_epoch(ident.release)),
        **dict.fromkeys(("CFLAGS", "CXXFLAGS"), optimized_flags),
        "CPPFLAGS": cflags,
        "LDFLAGS": " ".join(
            deduplicate([dep.metadata.ldflags for dep in deps.direct if dep.metadata.ldflags])
        ),
        "LD_RUN_PATH": ":".join(deduplicate(run_path)),
        "PKG_CONFIG_PATH": ":".join(
            deduplicate([path for dep in deps.direct for path in dep.metadata.pkg_config_path])
        ),
        "prefix": str(paths.prefix),
        "PREFIX": str(paths.prefix),
        "destdir": str(paths.destdir),
        "out": str(paths.out),
        "src": str(paths.src),
        "sources": str(paths.sources),
        "plan_dir": str(paths.plan_dir),
        "context_dir": str(paths.context_dir),
        "jobs": str(jobs),
        "origin": ident.origin,
        "name": ident.name,
        "version": ident.version,
        "release": ident.release,
        "pkg_prefix": str(paths.prefix),
        "pkg_origin": ident.origin,
        "pkg_name": ident.name,
        "pkg_version": ident.version,
        "pkg_release": ident.release,
        "pkg_target": target,
        "pkg_svc_path": str(paths.service(ident.name)),
        **{
            f"pkg_svc_{kind}_path": str(paths.service(ident.name) / kind)
            for kind in SERVICE_DIRECTORIES
        },
    }


def render_prelude(deps: ResolvedDependencies, steps: Path) -> str:
    """Return the shell definition of `pkg_path_for NAME`.

    The function prints the path of a direct dependency. `steps` is the directory of support files,
    as the steps see it.
    """
    lines = ["pkg_path_for() {", '  case "/$1/" in']
    seen: set[str] = set()
    for dep in deps.direct:
        assert dep.ident.version is not None, dep
        parts = [dep.ident.origin, dep.ident.name, dep.ident.version, str(dep.ident.release)]
        # The name may be written with or without the origin, the version and the release.
        spellings = ["/".join(parts[first:last]) for first in (0, 1) for last in (2, 3, 4)]
        patterns = [shlex.quote(f"/{spelling}/") for spelling in spellings if spelling not in seen]
        seen.update(spellings)
        if patterns:
            lines.append(
                f"    {'|'.join(patterns)}) printf '%s\\n' {shlex.quote(str(dep.path))} ;;"
            )
    lines += [
        f"    {shlex.quote(f'/{alias}/')}) printf '%s\\n' {shlex.quote(str(package.path))} ;;"
        for alias, package in deps.aliases.items()
    ]
    for tool in deps.host_tools:
        patterns = [
            shlex.quote(f"/{spelling}/") for spelling in tool.aliases if spelling not in seen
        ]
        seen.update(tool.aliases)
        if patterns:
            lines.append(
                f"    {'|'.join(patterns)}) printf '%s\\n' "
                f"{shlex.quote(str(tool.get_prefix(steps)))} ;;"
            )
    lines += [
        '    *) echo "pkg_path_for: $1 is not in deps or build_deps of this plan" >&2; return 1 ;;',
        "  esac",
        "}",
    ]
    return "\n".join(lines) + "\n"


def deduplicate(values: Iterable[str]) -> list[str]:
    """Remove duplicates while preserving order."""
    return list(dict.fromkeys(values))
