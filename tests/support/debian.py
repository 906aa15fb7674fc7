"""Debian's packages for tests, from where apt is configured to take them. Nothing is installed on
this machine.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from tests.support.build_cache import build_once


def run(*command: str | Path, cwd: Path) -> str:
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command[0]}: {done.stderr}"
    return done.stdout


def apt(folder: Path, *words: str) -> str:
    """With lists and cache of its own: neither root nor an earlier `apt-get update` is needed."""
    for name in ("lists/partial", "archives/partial"):
        (folder / name).mkdir(parents=True, exist_ok=True)
    own = [
        "-o",
        f"Dir::State::lists={folder / 'lists'}",
        "-o",
        f"Dir::Cache={folder}",
        "-o",
        "APT::Sandbox::User=",
    ]
    return run("apt-get", "-qq", *own, *words, cwd=folder)


def unpacked(folder: Path, name: str) -> Path:
    """The files of a package, in a folder."""
    apt(folder, "update")
    apt(folder, "download", name)
    (package,) = folder.glob(f"{name}_*.deb")
    run("dpkg-deb", "-x", package, folder / name, cwd=folder)
    return folder / name


def minimal_system(*packages: str) -> Path:
    """Return the root of a Debian with the essential packages and these. Do not modify it."""
    inputs = [Path("/etc/os-release").read_text(), Path(__file__).read_text(), *sorted(packages)]
    return build_once("debian", lambda: inputs, lambda entry: bootstrap(entry, *packages)) / "root"


def bootstrap(folder: Path, *more: str) -> None:
    tool = unpacked(folder, "mmdebstrap") / "usr/bin/mmdebstrap"
    sources = {
        line.rpartition(":")[0]
        for line in apt(
            folder, "indextargets", "--format", "$(SOURCESENTRY)", "Origin: Debian"
        ).split()
    }
    (release,) = {
        line.split("-")[0]
        for line in apt(folder, "indextargets", "--format", "$(CODENAME)", "Origin: Debian").split()
    }
    options = [
        "--mode=root",
        "--variant=essential",
        f"--include={','.join(more)}",
        "--dpkgopt=force-unsafe-io",
        "--quiet",
    ]
    run("perl", tool, *options, release, folder / "root", *sorted(sources), cwd=folder)


def impossible() -> str:
    """Why there can be no such system here; empty if it can."""
    if os.geteuid() != 0:
        return "only root can make a system's root directory"
    return "" if shutil.which("apt-get") else "needs apt"
