"""Tests for finding an application's runtime dependencies in the graph of a lock file."""

from __future__ import annotations

import json
from pathlib import Path

from builder.outputs.attestations import lock_graph
from builder.outputs.attestations.record import read_manifests

# Only a development tool needs ms@9.0.0.
RUNTIME_PACKAGES = {"@a/web@1.0.0", "ms@2.0.0", "alias@3.0.0"}
PNPM = """lockfileVersion: '9.0'

importers:

  .:
    dependencies:
      '@a/web':
        specifier: ^1.0.0
        version: 1.0.0(react@18.0.0)
    devDependencies:
      tool:
        specifier: ^5.0.0
        version: 5.0.0

packages:

  ms@2.0.0:
    resolution: {integrity: sha512-AA==}

snapshots:

  '@a/web@1.0.0(react@18.0.0)':
    dependencies:
      ms: 2.0.0
      other: alias@3.0.0

  alias@3.0.0: {}

  ms@2.0.0: {}

  ms@9.0.0: {}

  tool@5.0.0:
    dependencies:
      ms: 9.0.0
"""
BUN = """{ "lockfileVersion": 1,
  "workspaces": { "": { "name": "shop", "dependencies": { "@a/web": "1" }, "devDependencies": { "tool": "5" } } },
  "packages": {
    "@a/web": ["@a/web@1.0.0", "", { "dependencies": { "ms": "2", "other": "npm:alias@3" } }, "sha512-AA=="],
    "@a/web/ms": ["ms@2.0.0", "", {}, "sha512-AA=="],
    "ms": ["ms@9.0.0", "", {}, "sha512-AA=="],
    "other": ["alias@3.0.0", "", {}, "sha512-AA=="],
    "tool": ["tool@5.0.0", "", { "dependencies": { "ms": "9" } }, "sha512-AA=="],
  } }"""  # noqa: E501
YARN_1 = """# yarn lockfile v1


"@a/web@^1.0.0":
  version "1.0.0"
  dependencies:
    alias "^3.0.0"
    ms "2"

alias@^3.0.0, alias@^3.1.0:
  version "3.0.0"

ms@2:
  version "2.0.0"

ms@9:
  version "9.0.0"

tool@5:
  version "5.0.0"
  dependencies:
    ms "9"
"""
YARN_4 = """__metadata:
  version: 8

"@a/web@npm:^1.0.0":
  version: 1.0.0
  dependencies:
    alias: "npm:^3.0.0"
    ms: "npm:2"

"alias@npm:^3.0.0, alias@npm:^3.1.0":
  version: 3.0.0

"ms@npm:2":
  version: 2.0.0

"ms@npm:9":
  version: 9.0.0

"tool@npm:5":
  version: 5.0.0
  dependencies:
    ms: "npm:9"
"""
PACKAGE = json.dumps({"dependencies": {"@a/web": "^1.0.0"}, "devDependencies": {"tool": "5"}})


def test_development_dependencies_are_excluded() -> None:
    assert lock_graph.find_pnpm_packages(PNPM) == RUNTIME_PACKAGES
    assert lock_graph.find_bun_packages(BUN) == RUNTIME_PACKAGES
    assert lock_graph.find_yarn_packages(YARN_1, [PACKAGE]) == RUNTIME_PACKAGES
    assert lock_graph.find_yarn_packages(YARN_4, [PACKAGE]) == RUNTIME_PACKAGES


CRATES = {
    "web": (
        '[dependencies]\nlog = "1"\nderive = "1"\n[target."cfg(windows)".dependencies]\n'
        'winapi = "1"\n'
    ),
    "derive": '[lib]\nproc-macro = true\n[dependencies]\nsyn = "1"\n',
}
ROOT_MANIFEST = """[package]
name = "shop"
version = "1.0.0"
[dependencies]
net = { package = "web", version = "1" }
[dev-dependencies]
hex = "1"
[build-dependencies]
cc = "1"
"""
CARGO = (
    '[[package]]\nname = "shop"\nversion = "1.0.0"\ndependencies = ["cc", "hex", "web"]\n'
    + "".join(
        f'[[package]]\nname = "{name}"\nversion = "1.0.0"\nsource = "registry"\n'
        f"dependencies = {json.dumps(needs)}\n"
        for name, needs in {
            "cc": [],
            "hex": [],
            "web": ["derive", "log 1.0.0", "winapi"],
            "log": [],
            "derive": ["syn"],
            "syn": [],
            "winapi": [],
        }.items()
    )
)


def test_only_crates_linked_into_the_program_are_included() -> None:
    """Dependencies of tests, build scripts, macros and other platforms are excluded.

    Without a manifest, nothing is excluded.
    """
    assert lock_graph.find_cargo_crates(
        CARGO, [ROOT_MANIFEST], lambda name, _version: CRATES.get(name, "")
    ) == {"shop@1.0.0", "web@1.0.0", "log@1.0.0"}
    assert "hex@1.0.0" in lock_graph.find_cargo_crates(CARGO, [], lambda _name, _version: "")


def test_a_workspace_may_list_its_own_directory_as_a_member(tmp_path: Path) -> None:
    (tmp_path / "lib").mkdir()
    (tmp_path / "Cargo.toml").write_text("root")
    (tmp_path / "lib/Cargo.toml").write_text("lib")
    # The callback returns the member list. The root manifest must not be read twice.
    assert read_manifests(tmp_path, "Cargo.toml", lambda _: [".", "./lib/"]) == ["root", "lib"]
