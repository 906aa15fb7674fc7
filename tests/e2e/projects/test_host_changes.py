"""Adding and removing hosts never splits or drops data, and a removed host keeps no secret."""

from __future__ import annotations

import pytest

from tests.support.lab.deployments import DOMAIN, QUICK, SECRET, deployed
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
DATA = "/hab/svc/greeter/data"


def test_files_that_no_plan_names_are_data_and_removed_hosts_are_cleaned(
    ann: Laptop, hosts: Lab
) -> None:
    (first,) = deployed(ann, 1)
    second, third = hosts.boot(2)
    ann.stead("set", "API_TOKEN", given=SECRET)
    file = (ann.folder / "stead.toml").read_text()
    hosts.feed(first, f"cat > {DATA}/guests", b"ann")
    assert "stores data in guests" in ann.stead("host", "add", second, code=6)
    assert hosts.run(second, "ls -d /hab").stdout == "", "nothing is installed before the refusal"
    assert (ann.folder / "stead.toml").read_text() == file

    hosts.feed(first, f"rm {DATA}/guests", b"")
    ann.stead("host", "add", second, third)
    hosts.feed(second, f"cat > {DATA}/guests", b"bob")
    file = (ann.folder / "stead.toml").read_text()
    assert "each of the 3 hosts would have different data" in ann.stead("up")
    for options in ([], ["--purge"]):
        assert "stores data for greeter (guests)" in ann.stead(
            "host", "remove", second, "--yes", *options, code=6
        )
    assert (ann.folder / "stead.toml").read_text() == file
    assert hosts.get(second, DOMAIN) == "one fine"

    key = hosts.run(
        second, "sed -n 2p /hab/svc/web-server/data/certificates/*/privkey.pem"
    ).stdout.strip()
    search = (
        "grep -rlsF -f - /hab/svc /hab/sup /hab/projects /hab/cache /etc /var /run /tmp",
        f"{SECRET}\n{key}",
    )
    assert len(hosts.run(second, *search).stdout.split()) >= 2
    assert "rotate them if you no longer trust the host: API_TOKEN" in ann.stead(
        "host", "remove", second, "--yes", "--leave-data"
    )
    assert hosts.run(second, *search).stdout == ""
    assert hosts.run(second, f"cat {DATA}/guests").stdout == "bob"

    assert "deleted Stead and all files of greeter" in ann.stead(
        "host", "remove", third, "--yes", "--purge"
    )
    assert (
        hosts.run(
            third,
            "ls -d /hab /usr/bin/stead /etc/systemd/system/stead* /etc/systemd/system/*/stead*; "
            "ls -d /etc/needrestart; id hab",
        ).stdout
        == ""
    )
    assert hosts.get(first, DOMAIN) == "one fine"
    assert ann.json("status")["problems"] == []


def test_another_clone_does_not_abandon_the_data_and_a_purge_names_what_remains(
    ann: Laptop, hosts: Lab
) -> None:
    first, second = hosts.boot(2)
    ann.create("greeter", QUICK)
    ann.stead("up", f"--host={first}")
    ann.commit()
    hosts.feed(first, f"cat > {DATA}/guests", b"ann")
    assert "stores data for greeter" in ann.clone("bob").stead(
        "up", f"--host={second}", "--yes", code=6
    )

    hosts.feed(first, f"rm {DATA}/guests", b"")
    ann.stead("host", "add", second)
    hosts.feed(second, f"mount -t tmpfs tmpfs {DATA}", b"")
    output = ann.stead("host", "remove", second, "--yes", "--purge")
    assert "could not delete /hab/svc/greeter" in output
    assert not any(
        claim in output for claim in ("deleted Stead", "deleted all files", "deleted its secrets")
    )
