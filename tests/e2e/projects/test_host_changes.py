"""End-to-end tests of `stead host add` and `stead host remove`.

Neither command may lose data or split it between hosts, and a removed host must keep no secrets.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them. The
sample application responds with its version and the variable MOOD, such as "one fine".
"""

from __future__ import annotations

import pytest

from tests.support.lab.deployments import DOMAIN, SECRET, deploy_greeter
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
DATA = "/hab/svc/greeter/data"


def test_undeclared_data_blocks_host_changes_and_removed_hosts_are_cleaned(
    ann: Laptop, lab: Lab
) -> None:
    (first,) = deploy_greeter(ann, 1)
    second, third = lab.boot(2)
    ann.stead("set", "API_TOKEN", stdin=SECRET)
    project_file = (ann.folder / "stead.toml").read_text()
    lab.run_checked(first, f"cat > {DATA}/guests", b"ann")
    assert "stores data in guests" in ann.stead("host", "add", second, code=Exit.CONFLICT)
    assert lab.run(second, "ls -d /hab").stdout == "", "nothing is installed before the refusal"
    assert (ann.folder / "stead.toml").read_text() == project_file
    # A colleague's clone cannot replace the host that has the data either.
    assert "stores data for greeter" in ann.clone("bob").stead(
        "up", f"--host={second}", "--yes", code=Exit.CONFLICT
    )

    lab.run_checked(first, f"rm {DATA}/guests")
    lab.run(first, "stead svc accept-data greeter")  # It is needed if the file has lasted a while.
    ann.stead("host", "add", second, third)
    lab.run_checked(second, f"cat > {DATA}/guests", b"bob")
    project_file = (ann.folder / "stead.toml").read_text()
    assert "each of the 3 hosts would have different data" in ann.stead("up", code=Exit.CONFLICT)
    for options in ([], ["--purge"]):
        assert "stores data for greeter (guests)" in ann.stead(
            "host", "remove", second, "--yes", *options, code=Exit.CONFLICT
        )
    assert (ann.folder / "stead.toml").read_text() == project_file
    assert lab.get(second, DOMAIN) == "one fine"

    # With --leave-data, the removal deletes the host's secrets and keeps its data.
    key = lab.run(
        second, "sed -n 2p /hab/svc/web-server/data/certificates/*/privkey.pem"
    ).stdout.strip()
    search = (
        "grep -rlsF -f - /hab/svc /hab/sup /hab/projects /hab/cache /etc /var /run /tmp",
        f"{SECRET}\n{key}",
    )
    assert len(lab.run(second, *search).stdout.split()) >= 2
    assert "rotate them if you no longer trust the host: API_TOKEN" in ann.stead(
        "host", "remove", second, "--yes", "--leave-data"
    )
    assert lab.run(second, *search).stdout == ""
    assert lab.run(second, f"cat {DATA}/guests").stdout == "bob"

    # A mount point cannot be deleted, so the purge must not claim success.
    lab.run_checked(third, f"mount -t tmpfs tmpfs {DATA}")
    output = ann.stead("host", "remove", third, "--yes", "--purge")
    assert "could not delete /hab/svc/greeter" in output
    assert not any(
        claim in output for claim in ("deleted Stead", "deleted all files", "deleted its secrets")
    )
    assert lab.get(first, DOMAIN) == "one fine"
    assert ann.json("status")["problems"] == []
