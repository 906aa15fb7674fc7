"""Tests for fetching and verifying the gems in a Gemfile.lock."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from builder.plan.source import LockSource
from builder.source.lock_files.bundler import fetch, verify_checksums
from builder.source.lock_files.locked import LockFetch
from steadlib.errors import PlanError, TrustError
from tests.support.builder.package_managers import FETCH_CONTEXT, package_server
from tests.support.builder.workshop import RELEASE, Workshop

PLAN = """
    [package]
    name = "shop"
    version = "1"
    [build]
    network = false
    [[source]]
    folder = "."
    [[source]]
    lock = "Gemfile.lock"
    [steps]
    install = 'BUNDLE_FROZEN=true BUNDLE_PATH="$out/gems" bundle install'
    """
GEM = (
    'Gem::Specification.new { |s| s.name = "theme"; s.version = "1.0.0"; s.summary = "x"; '
    's.authors = ["x"]; s.files = ["lib/theme.rb"] }\n'
)
LOCK = """\
GEM
  remote: {}/
  specs:
    theme (1.0.0)

PLATFORMS
  ruby
  x86_64-linux

DEPENDENCIES
  theme (= 1.0.0)
"""


@pytest.mark.skipif(shutil.which("bundle") is None, reason="bundler is not installed")
@pytest.mark.slow
def test_bundler_installs_the_locked_gems_without_a_network(tmp_path: Path) -> None:
    workshop, server_dir = Workshop(tmp_path), tmp_path / "served"
    (server_dir / "lib").mkdir(parents=True)
    (server_dir / "gems").mkdir()
    (server_dir / "lib/theme.rb").write_text('COLOUR = "red"\n')
    (server_dir / "theme.gemspec").write_text(GEM)
    subprocess.run(
        ["gem", "build", "theme.gemspec", "--output", "gems/theme-1.0.0.gem"],
        cwd=server_dir,
        capture_output=True,
        check=True,
    )
    subprocess.run(["gem", "generate_index"], cwd=server_dir, capture_output=True, check=True)
    with package_server(server_dir) as address:
        gemfile = f'source "{address}"\ngem "theme", "1.0.0"\n'
        folder = workshop.plan(PLAN, Gemfile=gemfile, Gemfile_dot_lock=LOCK.format(address))
        built = workshop.build(folder, environ=dict(os.environ))
        (folder / "Gemfile.lock").write_text(LOCK.format(address).replace("1.0.0", "0.9.0"))
        with pytest.raises(PlanError, match=r"also requires theme \(1\.0\.0\)"):
            workshop.build(folder, environ=dict(os.environ), release=str(int(RELEASE) + 1))
    assert [path.name for path in workshop.install(built).path.rglob("theme.rb")] == ["theme.rb"]


def write_lock(folder: Path, text: str) -> LockFetch:
    (folder / "Gemfile.lock").write_text(text)
    source = LockSource(path="Gemfile.lock")
    return LockFetch(
        source=source,
        lock_file=folder / "Gemfile.lock",
        output_dir=folder,
        work_dir=folder,
        context=FETCH_CONTEXT,
    )


def test_gem_with_a_checksum_mismatch_is_reported(tmp_path: Path) -> None:
    for name in ("theme-1.0.0", "web-2.0-x86_64-linux", "old-1"):
        (tmp_path / f"{name}.gem").write_text("gem")
    correct_hash = "851cfc3d60d379af774e1e92dbd0648dd2f512ef1894ccd182ec5e05239b6f50"
    text = (
        f"CHECKSUMS\n  theme (1.0.0) sha256={correct_hash}\n"
        f"  web (2.0-x86_64-linux) sha256={'0' * 64}\n"
    )
    with pytest.raises(TrustError, match=r"for web-2\.0-x86_64-linux\.gem"):
        verify_checksums(text, write_lock(tmp_path, text))


def test_gems_from_git_are_refused(tmp_path: Path) -> None:
    lock = write_lock(
        tmp_path,
        "GIT\n  remote: https://example.org/theme.git\n  revision: 0123\n  specs:\n"
        "    theme (1.0.0)\n",
    )
    with pytest.raises(PlanError, match=r"from Git, .*: https://example\.org/theme\.git"):
        fetch(lock)
