"""Packages of a composer.lock."""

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
    workshop, served = Workshop(tmp_path), tmp_path / "served"
    served.mkdir()
    with zipfile.ZipFile(served / "theme.zip", "w") as archive:
        archive.writestr("theme/Colour.php", "<?php class Colour {}\n")
    sha1 = hashlib.sha1((served / "theme.zip").read_bytes(), usedforsecurity=False).hexdigest()
    with package_server(served) as address:
        theme = {
            "name": "shop/theme",
            "version": "1.0.0",
            "dist": {"type": "zip", "url": f"{address}/theme.zip", "shasum": sha1},
        }
        own = {
            "name": "shop/web",
            "require": {"shop/theme": "1.0.0"},
            "config": {"secure-http": False},
        }
        locked = json.dumps(
            {"packages": [theme], "packages-dev": [], "platform": {}, "platform-dev": {}}
        )
        folder = workshop.plan(PLAN, composer_dot_json=json.dumps(own), composer_dot_lock=locked)
        built = workshop.build(folder, environ=dict(os.environ))
        assert (workshop.install(built).path / "Colour.php").is_file()
        (folder / "composer.lock").write_text(locked.replace(sha1, "0" * 40))
        with pytest.raises(TrustError, match="checksum mismatch"):
            workshop.build(folder, environ=dict(os.environ), release=str(int(RELEASE) + 1))
