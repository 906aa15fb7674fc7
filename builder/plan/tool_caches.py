"""The compiler and package manager caches that a plan can keep between builds.

A cache name that is listed in `TOOLS` sets that tool's environment variables. Any other name is a
path under $src.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

# Maps each tool to its environment variables. $cache stands for the tool's cache directory.
TOOLS: Final[Mapping[str, Mapping[str, str]]] = {
    "bun": {"BUN_INSTALL_CACHE_DIR": "$cache"},
    "cargo": {},  # Cargo's cache is in PATHS, because steps copy binaries out of that directory.
    "ccache": {"CCACHE_DIR": "$cache"},
    "composer": {"COMPOSER_CACHE_DIR": "$cache"},
    "deno": {"DENO_DIR": "$cache"},
    "go": {"GOCACHE": "$cache"},
    "gradle": {"GRADLE_USER_HOME": "$cache"},
    "maven": {"MAVEN_OPTS": "-Dmaven.repo.local=$cache"},
    "npm": {"npm_config_cache": "$cache"},
    "pip": {"PIP_CACHE_DIR": "$cache"},
    "pnpm": {"npm_config_store_dir": "$cache"},
    "sccache": {"SCCACHE_DIR": "$cache"},
    "uv": {"UV_CACHE_DIR": "$cache"},
    "yarn": {"YARN_CACHE_FOLDER": "$cache"},
}
PATHS: Final = {"cargo": "target"}  # The tools whose cache is a path under $src.


def variables(names: Iterable[str], seen: str) -> dict[str, str]:
    """Return the environment variables that point the tools to their caches.

    `seen` is the parent directory of all caches.
    """
    return {
        name: value.replace("$cache", f"{seen}/{tool}")
        for tool in names
        for name, value in TOOLS.get(tool, {}).items()
    }


def paths(names: Iterable[str]) -> dict[str, str]:
    """Map each cached path under $src to a cache directory name that has no slashes."""
    source_paths = [PATHS.get(name, name) for name in names if name not in TOOLS or name in PATHS]
    return {path: f"src-{path.replace('%', '%25').replace('/', '%2F')}" for path in source_paths}
