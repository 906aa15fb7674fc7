"""Packages of a pnpm-lock.yaml."""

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
    needs_npm,
    with_client,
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
    """Also where the project has rules for new packages, and names another release of pnpm."""
    workshop, environ = Workshop(tmp_path), with_client(client, tmp_path / "client")
    plan = PLAN.format(lock="pnpm-lock.yaml", build="pnpm install --frozen-lockfile")
    named = PACKAGE_JSON.replace("{", f'{{"packageManager": "{client}.0.0", ', 1)
    named = named.replace("{", '{"scripts": {"prepare": "pnpm run inner", "inner": "true"}, ', 1)
    folder = workshop.plan(plan, package_dot_json=named)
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
    workshop, environ = Workshop(tmp_path), with_client("pnpm@10", tmp_path / "client")
    folder = workshop.plan(
        PLAN.format(lock="pnpm-lock.yaml", build="true"), package_dot_json=PACKAGE_JSON
    )
    packages = (
        f"packages:\n\n  /ms@2.1.3:\n    resolution: {{integrity: {SHA512}}}\n    dev: false\n"
    )
    older = (
        "lockfileVersion: '6.0'\n\ndependencies:\n  ms:\n    specifier: 2.1.3\n    version: 2.1.3\n"
        f"\n{packages}"
    )
    (folder / "pnpm-lock.yaml").write_text(older)
    with pytest.raises(PlanError, match="was written by an incompatible version of pnpm"):
        workshop.build(folder, environ=environ)


@needs_npm
@pytest.mark.network
def test_the_rules_for_new_packages_hold_while_they_are_fetched(tmp_path: Path) -> None:
    """Also for a lock file whose packages were fetched under weaker rules."""
    workshop, environ = Workshop(tmp_path), with_client("pnpm@12", tmp_path / "client")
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


def test_all_packages_without_a_hash_are_named_at_once() -> None:
    more = """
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
        require_hashes("pnpm-lock.yaml", LOCK.replace("\nsnapshots:", f"{more}\nsnapshots:"))


ALL = {
    "npm_config_dangerously_allow_all_builds": "true",
    "pnpm_config_dangerously_allow_all_builds": "true",
}
ESBUILD = {"pnpm_config_allow_builds": '{"esbuild": true}'}


@pytest.mark.parametrize(
    ("manifest", "rules", "wanted"),
    [
        ({"packageManager": "pnpm@9.11.0"}, "", ALL),
        ({"packageManager": "pnpm@10.2.0"}, "", {}),
        ({}, "packages:\n  - .\n", {}),
        (
            {"packageManager": "pnpm@9.11.0", "pnpm": {"onlyBuiltDependencies": ["esbuild"]}},
            "",
            ESBUILD,
        ),
        ({}, "onlyBuiltDependencies:\n  - 'esbuild'\n\npackages:\n  - .\n", ESBUILD),
        ({"packageManager": "pnpm@9.11.0"}, "allowBuilds:\n  esbuild: true\n", {}),
    ],
)
def test_install_scripts_run_as_with_the_pnpm_of_the_application(
    manifest: dict[str, Any], rules: str, wanted: dict[str, str]
) -> None:
    """pnpm 11 and later run only those that a setting allows which earlier ones did not have."""
    assert build_script_variables(Fields(manifest, "package.json"), rules) == wanted
