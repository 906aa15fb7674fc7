"""End-to-end test that `stead up` sends only the changed parts of a conda-forge environment.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

import pytest

from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]


def test_a_patch_release_of_openssl_is_sent_as_a_delta(ann: Laptop, lab: Lab) -> None:
    (host,) = lab.boot(1)

    def count_received_bytes() -> int:
        rows = map(str.split, lab.run(host, "cat /proc/net/dev").stdout.splitlines()[2:])
        return sum(int(row[1]) for row in rows if row[0] != "lo:")

    ann.create("greeter", 'healthy-for = "1s"\nbackup-at = "never"\n')
    deps = 'deps = ["conda:python/3.12", "conda:openssl/3.5.0"]'
    ann.commit("habitat/plan.toml", "[[source]]", f"{deps}\n\n[[source]]")
    ann.stead("up", f"--host={host}")
    size = int(lab.run(host, "stat -c %s /hab/projects/.packages/greeter-conda-*.hart").stdout)
    ann.commit("habitat/plan.toml", "openssl/3.5.0", "openssl/3.5.1")
    before = count_received_bytes()
    ann.stead("up")
    received = count_received_bytes() - before
    print(f"the host received {received} bytes instead of {size}")
    assert received < size / 10
    assert ann.run("run", "openssl", "version").stdout.split()[1] == "3.5.1"
