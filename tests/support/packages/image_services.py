"""Build, install and query packages that run a container image as a service."""

from __future__ import annotations

import http.client
import os
import shutil
import subprocess
from functools import cache
from pathlib import Path

from hart.package import read_artifact
from hart.root import Root
from tests.support import forked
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


def write_plan(
    root: Root, version: int, plan: str = "", name: str = SHOP, members=(), **config
) -> Path:
    """Write the sample application next to `root`, and return its directory.

    `plan` is appended to plan.toml. `members` and `config` extend the image.
    """
    directory = root.path.with_name("plan")
    directory.mkdir(exist_ok=True)
    write_application(directory / "image.tar", str(version), *members, **config)
    (directory / "plan.toml").write_text(PLAN.format(name=name, version=version) + plan)
    (directory / "default.toml").write_text(f"port = {PORTS[name]}\n[env]\n")
    return directory


def build(root: Root, version: int, plan: str = "", name: str = SHOP, members=(), **config) -> str:
    """Build and install a variant of the sample application, and return its ident."""
    return build_and_install(root, write_plan(root, version, plan, name, members, **config))


def build_and_install(root: Root, directory: Path) -> str:
    return install(root, build_artifact(root, directory, "--format=stead", "--compression=1"))


def install_sample(root: Root, version: int, name: str = SHOP) -> str:
    """Install the unmodified sample application, and return its ident."""
    return install(root, build_sample_once(root.path, version, name))


@cache
def build_sample_once(root_path: Path, version: int, name: str) -> Path:
    """Return an artifact in the default format that later builds do not delete."""
    root = Root(root_path)
    artifact = build_artifact(root, write_plan(root, version, name=name))
    return Path(shutil.copy(artifact, root_path.parent))


def build_artifact(root: Root, directory: Path, *options: str) -> Path:
    shutil.rmtree(directory / "results", ignore_errors=True)
    result = stead(root, "pkg", "build", *options, cwd=directory)
    assert result.returncode == 0, result.stderr
    (artifact,) = directory.glob("results/*.hart")
    return artifact


def install(root: Root, artifact: Path) -> str:
    env = os.environ | {"STEAD_ROOT": str(root.path)}
    result = forked.stead("pkg", "install", str(artifact), env=env)
    assert result.returncode == 0, result.stderr
    return str(read_artifact(artifact).metadata.ident)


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
