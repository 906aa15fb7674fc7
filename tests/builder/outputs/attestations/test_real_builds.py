"""Tests for the software bill of materials (SBOM) of a real build with npm, pip and Cargo."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from hart.evidence.bundle import beside
from tests.support.builder.attestations import read_statements
from tests.support.builder.workshop import Workshop

PLAN = """
    [package]
    name = "shop"
    version = "1"
    [[source]]
    folder = "."
    [[source]]
    lock = "package-lock.json"
    [[source]]
    lock = "requirements.txt"
    into = "lib"
    [[source]]
    lock = "Cargo.lock"
    [steps]
    build = '''
    npm ci --omit=dev --ignore-scripts
    RUSTUP_HOME={rustup} cargo build --locked
    '''
    install = 'mkdir -p "$out/bin"; cp target/debug/shop "$out/bin/"; cp -R node_modules lib "$out/"'
    """  # noqa: E501
SHA512 = {
    "ms": (
        "Tpp60P6IUJDTuOq/5Z8cdskzJujfwqfOTkrwIwj7IRISpnkJnT6SyJ4PCPnGMoFjC9ddhal5KVIYtAt97ix05A=="
    ),
    "depd": (
        "g7nH6P6dyDioJogAAGprGpCtVImJhpPk/roCzdb3fIh61/s/nPsfR6onyMwkCAR/OlC3yBC0lESvUoQEAssIrw=="
    ),
}
NPM_DEPENDENCIES = {"dependencies": {"ms": "2.0.0"}, "devDependencies": {"depd": "2.0.0"}}
NPM_LOCK = {
    "name": "shop",
    "version": "1.0.0",
    "lockfileVersion": 3,
    "packages": {
        "": {"name": "shop", "version": "1.0.0", **NPM_DEPENDENCIES},
        **{
            f"node_modules/{name}": {
                "version": "2.0.0",
                "integrity": f"sha512-{digest}",
                "dev": name == "depd",
            }
            for name, digest in SHA512.items()
        },
    },
}
PYTHON = (
    "blinker==1.9.0 "
    "--hash=sha256:ba0efaa9080b619ff2f3459d1d500c57bddea4a6b424b60a91141db6fd2f08bc\n"
)
CARGO_TOML = """
    [package]
    name = "shop"
    version = "1.0.0"
    edition = "2021"
    [dependencies]
    itoa = "=1.0.19"
    [dev-dependencies]
    hex = "=0.4.3"
    [build-dependencies]
    autocfg = "=1.5.2"
    """
IN_PACKAGE = {"pkg:npm/ms@2.0.0", "pkg:pypi/blinker@1.9.0", "pkg:cargo/itoa@1.0.19"}
TOOLS = {"pkg:npm/depd@2.0.0", "pkg:cargo/hex@0.4.3", "pkg:cargo/autocfg@1.5.2"}


@pytest.mark.skipif(
    None in map(shutil.which, ("npm", "cargo")), reason="npm or cargo is not installed"
)
@pytest.mark.slow
@pytest.mark.network
def test_sbom_lists_packaged_libraries_and_marks_build_tools_as_excluded(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path)
    # Build steps have their own HOME, so rustup must be located explicitly.
    plan = PLAN.format(rustup=os.environ.get("RUSTUP_HOME") or Path.home() / ".rustup")
    files = {
        "package_dot_json": json.dumps({"name": "shop", "version": "1.0.0", **NPM_DEPENDENCIES}),
        "package-lock_dot_json": json.dumps(NPM_LOCK),
    }
    main = 'fn main() { println!("{}", itoa::Buffer::new().format(42)); }\n'
    plan_dir = workshop.plan(
        plan, requirements_dot_txt=PYTHON, Cargo_dot_toml=CARGO_TOML, src__main_dot_rs=main, **files
    )
    subprocess.run(["cargo", "generate-lockfile", "--quiet"], cwd=plan_dir, check=True)
    built = workshop.build(plan_dir, environ=dict(os.environ))
    (sbom,) = (
        entry["predicate"]
        for kind, entry in read_statements(beside(built.path)).items()
        if "cyclonedx" in kind
    )
    scopes = {
        entry["purl"]: entry.get("scope")
        for entry in sbom["components"]
        if entry.get("purl", "").startswith(("pkg:npm", "pkg:pypi", "pkg:cargo"))
    }
    # Packaged libraries have no scope. In CycloneDX, "excluded" means not shipped.
    assert scopes == dict.fromkeys(IN_PACKAGE) | dict.fromkeys(TOOLS, "excluded")
