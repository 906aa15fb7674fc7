"""Tests for fetching and verifying the packages in a composer.lock."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import zipfile
from pathlib import Path

import pytest

from steadlib.errors import TrustError
from tests.support.builder.package_managers import package_server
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
    lock = "composer.lock"
    [steps]
    build = "composer install --no-interaction"
    install = 'cp vendor/shop/theme/Colour.php "$out/"'
    """


@pytest.mark.skipif(shutil.which("composer") is None, reason="composer is not installed")
@pytest.mark.slow
def test_composer_installs_the_locked_packages_without_a_network(tmp_path: Path) -> None:
    workshop, server_dir = Workshop(tmp_path), tmp_path / "served"
    server_dir.mkdir()
    with zipfile.ZipFile(server_dir / "theme.zip", "w") as archive:
        archive.writestr("theme/Colour.php", "<?php class Colour {}\n")
    sha1 = hashlib.sha1((server_dir / "theme.zip").read_bytes(), usedforsecurity=False).hexdigest()
    with package_server(server_dir) as address:
        theme = {
            "name": "shop/theme",
            "version": "1.0.0",
            "dist": {"type": "zip", "url": f"{address}/theme.zip", "shasum": sha1},
        }
        manifest = {
            "name": "shop/web",
            "require": {"shop/theme": "1.0.0"},
            "config": {"secure-http": False},
        }
        lock_text = json.dumps(
            {"packages": [theme], "packages-dev": [], "platform": {}, "platform-dev": {}}
        )
        folder = workshop.plan(
            PLAN, composer_dot_json=json.dumps(manifest), composer_dot_lock=lock_text
        )
        built = workshop.build(folder, environ=dict(os.environ))
        assert (workshop.install(built).path / "Colour.php").is_file()
        (folder / "composer.lock").write_text(lock_text.replace(sha1, "0" * 40))
        with pytest.raises(TrustError, match="checksum mismatch"):
            workshop.build(folder, environ=dict(os.environ), release=str(int(RELEASE) + 1))
