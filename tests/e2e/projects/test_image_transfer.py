"""End-to-end test that `stead up --image` uploads only the changed parts of a container image.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

import random

import pytest

from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop
from tests.support.packages.image_application import CONFIG, SERVER
from tests.support.packages.oci_archive import file, host_programs, make_layer, write_image

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
LARGE_FILE_SIZE = 30_000_000


def test_update_sends_delta_unless_previous_release_is_damaged(ann: Laptop, lab: Lab) -> None:
    (host,) = lab.boot(1)
    ann.folder = ann.home / "wiki"
    ann.folder.mkdir(parents=True)

    def count_received_bytes() -> int:
        rows = map(str.split, lab.run(host, "cat /proc/net/dev").stdout.splitlines()[2:])
        return sum(int(row[1]) for row in rows if row[0] != "lo:")

    def deploy(version: str) -> int:
        """Deploy a version of the image, and return the number of bytes that the host received."""
        layer = make_layer(
            *host_programs("/usr/bin/perl", "/usr/bin/cat"),
            file("app/server.pl", SERVER + b"#" * 1000 * int(version)),
            file("app/version", version.encode()),
            file("opt/large", random.Random(1).randbytes(LARGE_FILE_SIZE), mtime=int(version)),
        )
        write_image(ann.folder / f"{version}.tar", [layer], **CONFIG | {"Entrypoint": []})
        before = count_received_bytes()
        ann.stead("up", f"--host={host}", f"--image={version}.tar")
        received = count_received_bytes() - before
        print(f"the host received {received} bytes")
        assert ann.run("run", "cat", "/app/version").stdout.strip() == version
        return received

    deploy("1")
    assert deploy("2") < LARGE_FILE_SIZE * 0.05
    lab.run(host, "truncate -s 1000 /hab/pkgs/wiki/wiki/*/*/image/root.tar")
    assert deploy("3") > LARGE_FILE_SIZE
