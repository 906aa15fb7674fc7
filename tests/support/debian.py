"""Download Debian packages and bootstrap minimal Debian systems for tests.

The packages come from the configured apt sources. Nothing is installed on this machine.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from tests.support.build_cache import build_once


def run(*command: str | Path, cwd: Path) -> str:
    result = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{command[0]}: {result.stderr}"
    return result.stdout


def apt(directory: Path, *arguments: str) -> str:
    """Run apt-get with package lists and a cache in `directory`, so it does not need root."""
    for name in ("lists/partial", "archives/partial"):
        (directory / name).mkdir(parents=True, exist_ok=True)
    options = [
        "-o",
        f"Dir::State::lists={directory / 'lists'}",
        "-o",
        f"Dir::Cache={directory}",
        "-o",
        "APT::Sandbox::User=",
    ]
    return run("apt-get", "-qq", *options, *arguments, cwd=directory)


def extract_package(directory: Path, name: str) -> Path:
    """Download and extract a package, and return the directory that contains its files."""
    apt(directory, "update")
    apt(directory, "download", name)
    (package,) = directory.glob(f"{name}_*.deb")
    run("dpkg-deb", "-x", package, directory / name, cwd=directory)
    return directory / name


def minimal_system(*packages: str) -> Path:
    """Return the root directory of a minimal Debian system that also has `packages`.

    The directory is cached and shared, so tests must not modify it.
    """
    inputs = [Path("/etc/os-release").read_text(), Path(__file__).read_text(), *sorted(packages)]
    return build_once("debian", lambda: inputs, lambda entry: bootstrap(entry, *packages)) / "root"


def bootstrap(directory: Path, *packages: str) -> None:
    tool = extract_package(directory, "mmdebstrap") / "usr/bin/mmdebstrap"
    sources = {
        line.rpartition(":")[0]
        for line in apt(
            directory, "indextargets", "--format", "$(SOURCESENTRY)", "Origin: Debian"
        ).split()
    }
    (release,) = {
        line.split("-")[0]
        for line in apt(
            directory, "indextargets", "--format", "$(CODENAME)", "Origin: Debian"
        ).split()
    }
    options = [
        "--mode=root",
        "--variant=essential",
        f"--include={','.join(packages)}",
        "--dpkgopt=force-unsafe-io",
        "--quiet",
    ]
    run("perl", tool, *options, release, directory / "root", *sorted(sources), cwd=directory)


def find_bootstrap_obstacle() -> str:
    """Return why Debian cannot be bootstrapped here, or an empty string if it can."""
    if os.geteuid() != 0:
        return "bootstrapping Debian requires root"
    return "" if shutil.which("apt-get") else "needs apt"
