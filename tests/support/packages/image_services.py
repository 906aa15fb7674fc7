"""Build, install and query packages that run a container image as a service."""

from __future__ import annotations

import http.client
import os
import shutil
import subprocess
from pathlib import Path

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.root import Root
from tests.support.packages.image_application import write_application
from tests.support.supervisor.real_supervisor import STEAD

# Each service gets a real system user, so the names must be unique to this test process.
SHOP, BLOG = (f"{name}{os.getpid()}" for name in ("shop", "blog"))
PORTS = {SHOP: 8080, BLOG: 8081}
PLAN = """
[package]
origin = "t"
name = "{name}"
version = "{version}"
[exports]
port = "port"
[service]
overlap = true
[image]
archive = "image.tar"
"""


def stead(root: Root, *args: str, **options) -> subprocess.CompletedProcess[str]:
    """Run the `stead` command against `root` and capture its output."""
    env = os.environ | {"STEAD_ROOT": str(root.path)}
    options = {"input": "", "timeout": 200, **options}
    return subprocess.run(
        [*STEAD, *args], env=env, capture_output=True, text=True, check=False, **options
    )


def build(root: Root, version: int, plan: str = "", name: str = SHOP, members=(), **config) -> str:
    """Build and install the sample application, and return its ident.

    `plan` is appended to plan.toml. `members` and `config` extend the image.
    """
    directory = root.path.with_name("plan")
    directory.mkdir(exist_ok=True)
    write_application(directory / "image.tar", str(version), *members, **config)
    (directory / "plan.toml").write_text(PLAN.format(name=name, version=version) + plan)
    (directory / "default.toml").write_text(f"port = {PORTS[name]}\n[env]\n")
    build_and_install(root, directory)
    return str(InstalledTree(root).get(Ident.parse(f"t/{name}/{version}")).ident)


def build_and_install(root: Root, directory: Path) -> None:
    shutil.rmtree(directory / "results", ignore_errors=True)
    result = stead(root, "pkg", "build", cwd=directory)
    assert result.returncode == 0, result.stderr
    result = stead(root, "pkg", "install", *map(str, directory.glob("results/*.hart")))
    assert result.returncode == 0, result.stderr


def get(port: int = PORTS[SHOP], path: str = "/", address: str = "127.0.0.1") -> str:
    """Send a GET request and return the response body, or the exception's name on failure."""
    connection = http.client.HTTPConnection(address, port, timeout=30)
    try:
        connection.request("GET", path)
        return connection.getresponse().read().decode()
    except (OSError, http.client.HTTPException) as error:
        return type(error).__name__
    finally:
        connection.close()
