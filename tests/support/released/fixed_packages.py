"""The small packages that a release has built, and that every later version must run.

They are built once from tests/released/plans/, and stored in `packages-RELEASE.tar.xz` with their
public key. `NAME-N.hart` is the Nth release of a package. It has Stead's format, and the file of
the same name in habitat/ has Habitat's.
"""

from __future__ import annotations

import shutil
import subprocess
import tarfile
from contextlib import ExitStack
from pathlib import Path

from hart.keys.cache import KeyCache
from tests.support.released.locked_hosts import Installations, Machine
from tests.support.released.observe import PLAN
from tests.support.released.releases import RECORDINGS_DIR
from tests.support.supervisor.real_depot import KEY

PLANS_DIR = RECORDINGS_DIR / "plans"
RELEASE_COUNTS = {"web": 3}  # Every other package has one release.


def get_archive(release: str) -> Path:
    return RECORDINGS_DIR / f"packages-{release}.tar.xz"


def extract_packages(release: str, directory: Path) -> None:
    with tarfile.open(get_archive(release)) as archive:
        archive.extractall(directory, filter="data")


def store_packages(release: str, directory: Path, pythons: Installations) -> None:
    """Build the packages with a release's own code in `directory`, and write their archive."""
    with ExitStack() as stack:
        builder = Machine(directory / "root", pythons, stack)
    KeyCache(builder.root.keys).store_pair(KEY)
    packages = directory / "packages"
    (packages / "habitat").mkdir(parents=True)
    shutil.copy(next(builder.root.keys.glob("*.pub")), packages / "key.pub")
    plans = {plan.name: plan for plan in sorted(PLANS_DIR.iterdir())} | {"whole": PLAN}
    for name, plan in plans.items():
        copy = shutil.copytree(plan, directory / name)  # This keeps the checkout out of it.
        for number in range(1, RELEASE_COUNTS.get(name, 1) + 1):
            results = directory / f"results-{name}-{number}"
            options = ("--origin=t", f"--release=2026010100000{number}", f"--results={results}")
            builder.run("pkg", "build", str(copy), *options, version=release)
            file_name = f"{name}-{number}.hart"
            shutil.copy(next(results.glob("stead/*.hart")), packages / file_name)
            shutil.copy(next(results.glob("*.hart")), packages / "habitat" / file_name)
    options = ("--numeric-owner", "--sort=name", "-C", str(packages))
    subprocess.run(["tar", *options, "-cJf", get_archive(release), "."], check=True)
