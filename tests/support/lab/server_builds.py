"""Cached builds of the database servers, which each laptop would otherwise download and package."""

import os
import subprocess
from collections.abc import Collection
from pathlib import Path

from tests.support.build_cache import build_once
from tests.support.forked import STEAD
from tests.support.release_builds import BUILDER_SOURCES, describe_inputs


def build_servers(origin: str, servers: Collection[str]) -> Path:
    """Return a Stead root in which the servers have been built with a new signing key."""

    def build(entry: Path) -> None:
        root = entry / "root"
        env = os.environ | {"STEAD_ROOT": str(root), "STEAD_KEYS": str(root / "cache/keys")}
        commands = [
            ["origin", "key", "generate", origin],
            *(["pkg", "build", name, f"--origin={origin}", "--format=stead"] for name in servers),
        ]
        for command in commands:
            subprocess.run([STEAD, *command], cwd=entry, env=env, check=True)

    def describe() -> list[str]:
        return [origin, *sorted(servers), *describe_inputs(*BUILDER_SOURCES)]

    return build_once("servers", describe, build) / "root"
