"""Tests for vendoring and verifying the crates in a Cargo.lock."""

from __future__ import annotations

import os
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

from builder.source.lock_files.cargo import extract_vendor_config
from steadlib.errors import PlanError, TrustError
from tests.support.builder.workshop import RELEASE, Workshop

PLAN = """
    [package]
    name = "shop"
    version = "1"
    [[source]]
    folder = "."
    [[source]]
    lock = "Cargo.lock"
    [steps]
    build = "{variables} cargo build --release --locked"
    install = 'cp target/release/shop "$out/"'
    """
CARGO_TOML = (
    '[package]\nname = "shop"\nversion = "1.0.0"\nedition = "2021"\n\n[dependencies]\n'
    'itoa = "=1.0.11"\n'
)
CHECKSUM = "49f1f14873335454500d59611f1cf4a4b0f786f9ac11f4312a78e4cf2566695b"
MAIN = 'fn main() { println!("{}", itoa::Buffer::new().format(42)); }\n'


@pytest.mark.skipif(shutil.which("cargo") is None, reason="cargo is not installed")
@pytest.mark.network
def test_cargo_builds_with_the_locked_crates_without_a_network(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path)
    # Build steps run with a different HOME.
    rustup = os.environ.get("RUSTUP_HOME") or Path.home() / ".rustup"
    folder = workshop.plan(
        PLAN.format(variables=f"RUSTUP_HOME={rustup}"), Cargo_dot_toml=CARGO_TOML
    )
    (folder / "src").mkdir()
    (folder / "src/main.rs").write_text(MAIN)
    subprocess.run(["cargo", "generate-lockfile", "--quiet"], cwd=folder, check=True)
    lock_text = (folder / "Cargo.lock").read_text()
    installed = workshop.install(workshop.build(folder, environ=dict(os.environ)))
    assert (
        subprocess.run([installed.path / "shop"], capture_output=True, check=True).stdout == b"42\n"
    )
    (folder / "Cargo.lock").write_text(lock_text.replace(CHECKSUM, "0" * 64))
    with pytest.raises(TrustError, match="checksum mismatch"):
        workshop.build(folder, environ=dict(os.environ), release=str(int(RELEASE) + 1))
    (folder / "Cargo.lock").write_text(lock_text.replace("1.0.11", "1.0.10"))
    with pytest.raises(PlanError, match="is out of date"):
        workshop.build(folder, environ=dict(os.environ), release=str(int(RELEASE) + 2))


def test_vendor_config_replaces_all_registries_with_the_vendor_directory() -> None:
    output = """\
   Vendoring itoa v1.0.11 (/home/alice/.cargo/registry/src/itoa-1.0.11) to /tmp/vendor/itoa-1.0.11
To use vendored sources, add this to your .cargo/config.toml for this project:

[source.crates-io]
replace-with = "vendored-sources"

[source."git+https://example.org/a?rev=01"]
git = "https://example.org/a"
rev = "01"
replace-with = "vendored-sources"

[source.vendored-sources]
directory = "/tmp/vendor"
"""
    sources = tomllib.loads(extract_vendor_config(output))["source"]
    assert sources["vendored-sources"] == {"directory": "cargo/vendor"}
    assert len(sources) == 3  # The default registry, the Git source and the vendor directory.


def test_vendor_config_is_empty_without_dependencies() -> None:
    assert extract_vendor_config("There is no dependency to vendor in this project.\n") == ""
