"""End-to-end test of a Dockerfile that a simulated Mac builds for a small host without Docker."""

import random
import shutil
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from steadlib.limits import GIB, MIB
from tests.support.lab.conda_relay import relay_conda_forge
from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT
from tests.support.lab.isolation import DATABASE_SETTING
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop
from tests.support.packages.image_application import SERVER
from tests.support.packages.oci_archive import host_programs, make_layer
from tests.support.paths import PROJECT

pytestmark = [
    pytest.mark.slow,
    pytest.mark.network,
    pytest.mark.cold,
    pytest.mark.timeout(1800),
    pytest.mark.skipif(not shutil.which("buildah"), reason="requires Buildah"),
]
STEAD_ON_MACOS = (sys.executable, "-P", str(PROJECT / "tests/support/macos.py"))
FREE_BYTES = 5 * GIB  # Ubuntu leaves this much of a 7 GB disk.
MEMORY_MAX = 700 * MIB  # The kernel and a cloud image's daemons need the rest of 1 GiB.
ASSETS_SIZE = 30_000_000
# The large file shares its layer with the file that changes.
DOCKERFILE = """
FROM scratch
ADD base.tar /
COPY app /app
ENV MARKER=dockerfile-
EXPOSE 80
CMD ["/usr/bin/perl", "/app/server.pl"]
"""


@contextmanager
def sample(measure: Callable[[], int]) -> Iterator[list[int]]:
    values, stop = [measure()], threading.Event()

    def repeat() -> None:
        while not stop.wait(0.1):
            values.append(measure())

    (thread := threading.Thread(target=repeat)).start()
    try:
        yield values
    finally:
        stop.set()
        thread.join()


def create_project(laptop: Laptop) -> None:
    folder = laptop.create("greeter", FAST_ROLLOUT + DATABASE_SETTING).folder
    shutil.rmtree(folder / "habitat")
    (folder / "app").mkdir()
    programs = host_programs("/usr/bin/perl", "/usr/bin/cat", "/usr/bin/printenv")
    (folder / "base.tar").write_bytes(make_layer(*programs))
    (folder / "Dockerfile").write_text(DOCKERFILE)
    (folder / "app/server.pl").write_bytes(SERVER.replace(b"`cat", b"$ENV{MARKER} . `cat"))
    (folder / "app/version").write_text("one")
    (folder / "app/web-assets").write_bytes(random.Random(1).randbytes(ASSETS_SIZE))
    laptop.commit()
    (storage := laptop.home / "storage.conf").write_text(
        f'[storage]\ndriver = "vfs"\ngraphroot = "{laptop.home}/graph"\n'
        f'runroot = "{laptop.home}/run"'
    )
    laptop.env |= {"STEAD_IMAGE_BUILDER": "buildah", "CONTAINERS_STORAGE_CONF": str(storage)}


def test_a_mac_builds_the_dockerfile_and_sends_only_its_changes(ann: Laptop, lab: Lab) -> None:
    host, disk = lab.boot_small(FREE_BYTES)
    relay_conda_forge(lab, host)
    lab.point_dns(DOMAIN, host)
    create_project(ann)

    def stead(*arguments: str) -> str:
        return ann.run(*arguments, program=STEAD_ON_MACOS).stdout

    def count_traffic() -> int:
        counters = lab.run(host, "cat /sys/class/net/eth0/statistics/[rt]x_bytes").stdout
        return sum(map(int, counters.split()))

    with (
        sample(lambda: lab.measure_memory(host)) as memory,
        sample(lambda: shutil.disk_usage(disk).used) as space,
    ):
        stead("up", f"--host={host}", f"--domain={DOMAIN}")
    print(f"peaks: {max(memory) // MIB} MiB of memory, {max(space) // MIB} MiB on disk")
    assert lab.get(host, DOMAIN) == "dockerfile-one"
    assert stead("run", "printenv", "DATABASE_URL").startswith("postgres")

    ann.commit("app/version", "one", "second")
    before = count_traffic()
    stead("up")
    traffic = count_traffic() - before
    print(f"the update transferred {traffic} bytes")
    assert lab.get(host, DOMAIN) == "dockerfile-second"
    assert 0 < traffic < ASSETS_SIZE * 0.05

    # An unchanged source needs no engine, and keeps its release.
    ann.env["STEAD_IMAGE_BUILDER"] = "none"
    stead("up")
    stead("up", "--refresh")
    assert len(lab.run(host, "ls -d /hab/pkgs/greeter/greeter/*/*").stdout.split()) == 2
    assert 0 < max(memory) < MEMORY_MAX
