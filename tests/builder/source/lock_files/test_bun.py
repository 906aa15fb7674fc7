"""Tests for fetching and verifying the packages in a bun.lock."""

from __future__ import annotations

from pathlib import Path

import pytest

from builder.source.lock_files.bun import require_hashes
from steadlib.errors import PlanError, TrustError
from tests.support.builder.package_managers import (
    PACKAGE_JSON,
    PLAN,
    SHA512,
    install_package_manager,
    needs_npm,
)
from tests.support.builder.workshop import RELEASE, Workshop

LOCK = f"""{{
  "lockfileVersion": 1,
  "workspaces": {{
    "": {{
      "name": "shop",
      "dependencies": {{
        "ms": "2.1.3",
      }},
    }},
  }},
  "packages": {{
    "ms": ["ms@2.1.3", "", {{}}, "{SHA512}"],
  }}
}}
"""


@needs_npm
@pytest.mark.network
def test_bun_installs_the_locked_packages_without_a_network(tmp_path: Path) -> None:
    """The build succeeds offline, and fails if a package does not match its hash."""
    workshop, environ = Workshop(tmp_path), install_package_manager("bun", tmp_path / "client")
    folder = workshop.plan(
        PLAN.format(lock="bun.lock", build="bun install --frozen-lockfile"),
        package_dot_json=PACKAGE_JSON,
    )
    (folder / "bun.lock").write_text(LOCK)
    assert (workshop.install(workshop.build(folder, environ=environ)).path / "index.js").is_file()
    (folder / "bun.lock").write_text(LOCK.replace(SHA512, f"sha512-{'A' * 86}=="))
    with pytest.raises(TrustError, match="checksum mismatch"):
        workshop.build(folder, environ=environ, release=str(int(RELEASE) + 1))


def test_packages_without_a_hash_are_refused() -> None:
    """Workspace members are local directories, so they need no hash."""
    require_hashes("bun.lock", LOCK)
    require_hashes(
        "bun.lock",
        LOCK.replace('"packages": {', '"packages": {\n"api": ["api@workspace:packages/api"],'),
    )
    with pytest.raises(
        PlanError, match=r"no hash for 1 packages that .*: theme@github:shop/theme#0123"
    ):
        require_hashes(
            "bun.lock",
            LOCK.replace(
                '"packages": {',
                '"packages": {\n"theme": ["theme@github:shop/theme#0123", {}, "shop-theme-0123"],',
            ),
        )
