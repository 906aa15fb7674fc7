"""Test that `stead pkg install FILE` avoids importing the slow networking modules."""

import subprocess
import sys
from pathlib import Path

from tests.support.depot.simulator import create_trusted_keys, ident, make_package

PRINT_MODULES_SCRIPT = """
import sys, stead
try:
    stead.main(sys.argv[1:])
finally:
    print(*sys.modules)
"""


def test_installing_a_file_does_not_load_the_depot_client(tmp_path: Path) -> None:
    create_trusted_keys(tmp_path / "root/cache/keys", "acme")
    package = make_package(tmp_path / "made", "acme/app")
    modules = subprocess.check_output(
        [
            sys.executable,
            "-c",
            PRINT_MODULES_SCRIPT,
            "pkg",
            "install",
            package,
            "--root",
            tmp_path / "root",
        ],
        text=True,
    ).split()
    assert (tmp_path / "root/pkgs" / str(ident("acme/app"))).is_dir()
    assert {name for name in modules if name.startswith("depot.client.")} == {
        "depot.client.command_options",
        "depot.client.local_install",
        "depot.client.release_choice",
    }
    assert not {"aiohttp", "asyncio", "ssl", "http.client", "depot.routes"} & set(modules)
