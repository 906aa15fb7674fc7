"""Tests for fetching and verifying the packages in a pnpm-lock.yaml."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from builder.source.lock_files.pnpm import build_script_variables, require_hashes
from steadlib.errors import PlanError, TrustError
from steadlib.fields import Fields
from tests.support.builder.package_managers import (
    PACKAGE_JSON,
    PLAN,
    SHA512,
    install_package_manager,
    needs_npm,
)
from tests.support.builder.workshop import RELEASE, Workshop

LOCK = f"""\
lockfileVersion: '9.0'

settings:
  autoInstallPeers: true
  excludeLinksFromLockfile: false

importers:

  .:
    dependencies:
      ms:
        specifier: 2.1.3
        version: 2.1.3

packages:

  ms@2.1.3:
    resolution: {{integrity: {SHA512}}}

snapshots:

  ms@2.1.3: {{}}
"""


@needs_npm
@pytest.mark.network
@pytest.mark.parametrize("client", ["pnpm@10", "pnpm@12"])
def test_pnpm_installs_the_locked_packages_without_a_network(client: str, tmp_path: Path) -> None:
    """This works even if the project sets a release age policy and pins another pnpm version."""
    workshop, environ = Workshop(tmp_path), install_package_manager(client, tmp_path / "client")
    plan = PLAN.format(lock="pnpm-lock.yaml", build="pnpm install --frozen-lockfile")
    manifest = PACKAGE_JSON.replace("{", f'{{"packageManager": "{client}.0.0", ', 1)
    manifest = manifest.replace(
        "{", '{"scripts": {"prepare": "pnpm run inner", "inner": "true"}, ', 1
    )
    folder = workshop.plan(plan, package_dot_json=manifest)
    (folder / "pnpm-lock.yaml").write_text(LOCK)
    (folder / "pnpm-workspace.yaml").write_text(
        "packages: ['.']\nminimumReleaseAge: 1440\ntrustPolicy: no-downgrade\n"
    )
    assert (workshop.install(workshop.build(folder, environ=environ)).path / "index.js").is_file()
    (folder / "pnpm-lock.yaml").write_text(LOCK.replace(SHA512, f"sha512-{'A' * 86}=="))
    with pytest.raises(TrustError, match="checksum mismatch"):
        workshop.build(folder, environ=environ, release=str(int(RELEASE) + 1))


@needs_npm
@pytest.mark.network
def test_a_lock_file_of_an_older_pnpm_is_refused(tmp_path: Path) -> None:
    """pnpm would fetch nothing and succeed, and the build step would then blame package.json."""
    workshop, environ = Workshop(tmp_path), install_package_manager("pnpm@10", tmp_path / "client")
    folder = workshop.plan(
        PLAN.format(lock="pnpm-lock.yaml", build="true"), package_dot_json=PACKAGE_JSON
    )
    packages = (
        f"packages:\n\n  /ms@2.1.3:\n    resolution: {{integrity: {SHA512}}}\n    dev: false\n"
    )
    old_lock = (
        "lockfileVersion: '6.0'\n\ndependencies:\n  ms:\n    specifier: 2.1.3\n    version: 2.1.3\n"
        f"\n{packages}"
    )
    (folder / "pnpm-lock.yaml").write_text(old_lock)
    with pytest.raises(PlanError, match="was written by an incompatible version of pnpm"):
        workshop.build(folder, environ=environ)


@needs_npm
@pytest.mark.network
def test_release_age_policy_is_enforced_during_the_fetch(tmp_path: Path) -> None:
    """The policy applies even if the packages were already fetched under a weaker one."""
    workshop, environ = Workshop(tmp_path), install_package_manager("pnpm@12", tmp_path / "client")
    folder = workshop.plan(
        PLAN.format(lock="pnpm-lock.yaml", build="pnpm install --frozen-lockfile"),
        package_dot_json=PACKAGE_JSON,
    )
    (folder / "pnpm-lock.yaml").write_text(LOCK)
    workshop.build(folder, environ=environ)
    (folder / "pnpm-workspace.yaml").write_text(
        "minimumReleaseAge: 99999999\nminimumReleaseAgeStrict: true\n"
    )
    with pytest.raises(TrustError, match=r"violate the pnpm policy for new packages: .*ms@2\.1\.3"):
        workshop.build(folder, environ=environ, release=str(int(RELEASE) + 1))


def test_all_packages_without_a_hash_are_reported_together() -> None:
    extra_entries = """
  '@shop/theme@https://codeload.github.com/shop/theme/tar.gz/0123':
    resolution: {tarball: https://codeload.github.com/shop/theme/tar.gz/0123}
    version: 1.0.0

  tools@git+https://example.org/tools.git#0123:
    version: 1.0.0
    resolution: {commit: '0123', repo: https://example.org/tools.git, type: git}

  '@shop/web@file:web':
    resolution: {directory: web, type: directory}
"""
    require_hashes("pnpm-lock.yaml", LOCK)
    with pytest.raises(
        PlanError, match=r"no hash for 2 packages that .*: @shop/theme@https\S+, tools@git"
    ):
        require_hashes(
            "pnpm-lock.yaml", LOCK.replace("\nsnapshots:", f"{extra_entries}\nsnapshots:")
        )


ALLOW_ALL = {
    "npm_config_dangerously_allow_all_builds": "true",
    "pnpm_config_dangerously_allow_all_builds": "true",
}
ALLOW_ESBUILD = {"pnpm_config_allow_builds": '{"esbuild": true}'}


@pytest.mark.parametrize(
    ("manifest", "workspace_yaml", "expected"),
    [
        ({"packageManager": "pnpm@9.11.0"}, "", ALLOW_ALL),
        ({"packageManager": "pnpm@10.2.0"}, "", {}),
        ({}, "packages:\n  - .\n", {}),
        (
            {"packageManager": "pnpm@9.11.0", "pnpm": {"onlyBuiltDependencies": ["esbuild"]}},
            "",
            ALLOW_ESBUILD,
        ),
        ({}, "onlyBuiltDependencies:\n  - 'esbuild'\n\npackages:\n  - .\n", ALLOW_ESBUILD),
        ({"packageManager": "pnpm@9.11.0"}, "allowBuilds:\n  esbuild: true\n", {}),
    ],
)
def test_install_script_policy_follows_the_projects_pnpm_version(
    manifest: dict[str, Any], workspace_yaml: str, expected: dict[str, str]
) -> None:
    """pnpm 9 runs all install scripts by default, and pnpm 10 runs none.

    pnpm 11 and later read `allowBuilds`, so Stead translates an older project's policy into
    environment variables. A project that already sets `allowBuilds` needs none.
    """
    assert build_script_variables(Fields(manifest, "package.json"), workspace_yaml) == expected
