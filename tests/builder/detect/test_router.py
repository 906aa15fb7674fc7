"""Tests for the router script that hides private files from PHP's built-in web server."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from builder.detect.languages import php
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

FILES = {
    "index.php": "<?php echo 'index';",
    ".env": "",
    "data/.htaccess": "Require all denied",
    "data/shop.sqlite": "",
    "data/index.php": "",
    "data/open/.htaccess": "Require all granted",
    "data/open/a.css": "",
    "lib/.htaccess": "<IfModule !mod_authz_core.c>\n\tDeny from all\n</IfModule>",
    "lib/a.txt": "",
    "css/.htaccess": '<FilesMatch "~$">\nRequire all denied\n</FilesMatch>',
    "css/a.css": "",
}


@pytest.fixture
def site_url(tmp_path: Path) -> Iterator[str]:
    if not shutil.which("php"):
        pytest.skip("needs php")
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    router, port = Path(php.__file__).with_name(php.ROUTER), free_port()
    command = ["php", "-S", f"127.0.0.1:{port}", "-t", ".", str(router)]
    with subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as server:
        assert server.stderr
        assert "started" in server.stderr.readline()
        yield f"http://127.0.0.1:{port}"
        server.kill()


def fetch_status(url: str) -> int:
    try:
        with urlopen(url, timeout=DEADLINE_S) as response:
            return int(response.status)
    except HTTPError as error:
        with error:
            return error.code


def test_dotfiles_and_paths_denied_by_htaccess_are_not_served(site_url: str) -> None:
    """PHP applications rely on .htaccess to protect databases and settings in the web root."""
    private = (
        "/.env",
        "/data/shop.sqlite",
        "/data/",
        "/data/index.php",
        "/css/../data/shop.sqlite",
        "//data/shop.sqlite",
        "/lib/a.txt",
    )
    public = ("/", "/data/open/a.css", "/css/a.css", "/a/route")
    assert {path: fetch_status(site_url + path) for path in (*private, *public)} == dict.fromkeys(
        private, 404
    ) | dict.fromkeys(public, 200)
