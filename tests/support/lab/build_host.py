"""Let a test host build the bundle, although it cannot reach the package registries."""

import os
import subprocess

from builder.conda.download import download_package
from hart.target import host_target
from stead.bundle.archive import get_build_cache_dir
from stead.bundle.tools import read_pins
from tests.support import release_builds
from tests.support.lab.lab import Lab

# Hard links keep their owner, so the files that the host must own or change are copied instead.
COPY_SCRIPT = r"""
mkdir -p "$2"
cp -al "$1/." "$2" 2>/dev/null || cp -a "$1/." "$2"
cd "$1"
find . -type f \( ! -perm -o=r -o -name complete -o -path './compiler/*' ! -name '*-d' \) \
  -exec cp -a --remove-destination --parents -t "$2" {} +
find "$2/.." \( -type d -o -type f -links 1 \) -exec chown "$3" {} +
"""
CONFIGURE_SCRIPT = """
set -e
sudo -u deploy sh -c 'mkdir -p ~/.cache/stead && ln -s /hab/seed ~/.cache/stead/build'
echo '[global]\nno-index = true\nfind-links =' /hab/seed/*/src/locked/* >/etc/pip.conf
"""


def seed_build_cache(lab: Lab, host: str) -> None:
    """Give a host this machine's downloads and compiler cache. It must be booted `with_disk`."""
    cache = get_build_cache_dir(release_builds.COMPILER_CACHE / "stead")
    if not (cache / "complete").exists():
        release_builds.build_current()
    for name, sha256 in read_pins("restic", host_target()).items():
        download_package(name, sha256, cache / "src", os.environ)
    disk = lab.folder / host.removeprefix("deploy@").removesuffix(".test") / "disk"
    owner = lab.run(host, "id -u deploy").stdout.strip()
    destination = disk / "seed" / cache.name
    subprocess.run(["sh", "-ec", COPY_SCRIPT, "sh", cache, destination, owner], check=True)
    lab.run_checked(host, CONFIGURE_SCRIPT)
