"""The supported lock files, and the settings that make their package managers work offline.

Each kind has a module in `builder/source/lock_files/` that fetches its packages.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import PurePosixPath
from typing import Final


@dataclass(frozen=True, slots=True, kw_only=True)
class LockKind:
    """A supported kind of lock file.

    `name` is the name of both its directory in $sources and the module that fetches its packages.
    `variables` are set for the build steps, with $sources expanded.

    If `installs` is true and the source sets `into`, the module's `fetch` also installs the
    packages, so no step has to. `manifests` lists the files from which the module's `pin()`
    function can generate a missing lock file.
    """

    name: str
    files: tuple[str, ...]
    manifests: tuple[str, ...] = ()
    installs: bool = False
    variables: Mapping[str, str] = field(default_factory=dict)

    @property
    def shown(self) -> str:
        """The lock file names, formatted for messages."""
        return " or ".join(self.files)


# Use the installed pnpm instead of downloading the version that package.json specifies.
OWN_PNPM: Final = {
    "npm_config_manage_package_manager_versions": "false",
    # pnpm 10 empties the lowercase variable for scripts, which may call pnpm again.
    "NPM_CONFIG_MANAGE_PACKAGE_MANAGER_VERSIONS": "false",
    "pnpm_config_pm_on_fail": "ignore",  # For pnpm 11 and later.
}
# In several kinds, BASH_ENV names a script that Bash runs before each step. The kind's module
# writes this script when it fetches the packages.
KINDS: Final = (
    LockKind(
        name="python",
        files=("uv.lock", "pylock*.toml", "poetry.lock", "Pipfile.lock", "requirements*.txt"),
        manifests=("pyproject.toml",),
        installs=True,
        variables={
            "PIP_NO_INDEX": "1",
            "PIP_FIND_LINKS": "$sources/python $sources/python/.build",
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "PIP_ROOT_USER_ACTION": "ignore",
        },
    ),
    LockKind(
        name="go",
        files=("go.sum", "go.work", "go.work.sum"),
        variables={
            "GOMODCACHE": "$sources/go",
            "GOPROXY": "off",
            # Make the output and the build cache entries independent of the source location.
            "GOFLAGS": "-trimpath -buildvcs=false",
        },
    ),
    LockKind(
        name="cargo",
        files=("Cargo.lock",),
        variables={"CARGO_HOME": "$sources/cargo", "CARGO_NET_OFFLINE": "true"},
    ),
    LockKind(
        name="maven",
        files=("maven.lock",),
        manifests=("pom.xml",),
        variables={
            # The repository is read-only, and Maven 3.10 would write locks and filters to it.
            "MAVEN_OPTS": (
                "-Dmaven.repo.local=$sources/maven -Daether.syncContext.named.factory=rwlock-local"
                " -Daether.syncContext.named.nameMapper=gav"
                " -Daether.remoteRepositoryFilter.prefixes=false"
            ),
            "MAVEN_ARGS": "--offline",  # It would also record each failed download there.
            "BASH_ENV": "$sources/maven/start.sh",
        },
    ),
    LockKind(
        name="npm",
        files=("package-lock.json", "npm-shrinkwrap.json"),
        variables={
            "npm_config_cache": "$sources/npm",
            "npm_config_globalconfig": "$sources/npm/npmrc",
            "npm_config_offline": "true",
            "npm_config_audit": "false",
            "npm_config_fund": "false",
            "npm_config_update_notifier": "false",
            "npm_config_logs_max": "0",
            "BASH_ENV": "$sources/npm/start.sh",  # Bash ignores this file if it doesn't exist.
        },
    ),
    LockKind(
        name="pnpm",
        files=("pnpm-lock.yaml",),
        variables={
            # The second name is for pnpm 11 and later.
            **dict.fromkeys(("npm_config_store_dir", "pnpm_config_store_dir"), "$sources/pnpm"),
            **dict.fromkeys(("npm_config_offline", "pnpm_config_offline"), "true"),
            **dict.fromkeys(
                ("npm_config_package_import_method", "pnpm_config_package_import_method"), "copy"
            ),
            # pnpm needs the network to check the lock file against its policies for new packages.
            # It already did so when the packages were fetched.
            "pnpm_config_trust_lockfile": "true",  # For pnpm 11.3 and later.
            "pnpm_config_minimum_release_age": "0",
            "pnpm_config_trust_policy": "off",
            # Since pnpm 11, an unapproved install script is by default an error rather than a
            # warning.
            "pnpm_config_strict_dep_builds": "false",
            **OWN_PNPM,
            "BASH_ENV": "$sources/pnpm/start.sh",
        },
    ),
    LockKind(
        name="yarn",
        files=("yarn.lock",),
        variables={
            "YARN_CACHE_FOLDER": "$sources/yarn",
            "YARN_ENABLE_GLOBAL_CACHE": "false",
            "YARN_ENABLE_NETWORK": "false",
            "YARN_ENABLE_TELEMETRY": "false",
            "BASH_ENV": "$sources/yarn/start.sh",
        },
    ),
    LockKind(
        name="bun",
        files=("bun.lock",),
        variables={
            "BUN_INSTALL_CACHE_DIR": "$sources/bun",
            "DO_NOT_TRACK": "1",
            "BASH_ENV": "$sources/bun/start.sh",
        },
    ),
    LockKind(
        name="deno",
        files=("deno.lock",),
        variables={"DENO_DIR": "$sources/deno", "DENO_NO_UPDATE_CHECK": "1"},
    ),
    LockKind(
        name="bundler",
        files=("Gemfile.lock",),
        variables={"BUNDLE_CACHE_PATH": "$sources/bundler", "BUNDLE_VERSION": "system"},
    ),
    LockKind(
        name="composer",
        files=("composer.lock",),
        variables={
            "COMPOSER_CACHE_DIR": "$sources/composer",
            "COMPOSER_CACHE_READ_ONLY": "1",
            "COMPOSER_DISABLE_NETWORK": "1",
        },
    ),
)


def variables(paths: Iterable[str], sources: str) -> dict[str, str]:
    """Return the environment variables that point the steps to the lock files' packages."""
    kinds = [kind for path in paths if (kind := kind_of(path)) is not None]
    # BASH_ENV can name only one script, and the last kind in this list sets it. Put Maven first, so
    # that it gives way to another kind's start.sh, which is needed to compile packages.
    kinds.sort(key=lambda kind: kind.name != "maven")
    return {
        name: value.replace("$sources", sources)
        for kind in kinds
        for name, value in kind.variables.items()
    }


def kind_of(path: str) -> LockKind | None:
    """Return the kind of a lock file based on its name, or None if it is unknown."""
    name = PurePosixPath(path).name
    return next(
        (kind for kind in KINDS if any(fnmatchcase(name, pattern) for pattern in kind.files)), None
    )
