"""End-to-end tests of `stead host add` and `stead host remove`.

Neither command may lose data or split it between hosts, and a removed host must keep no secrets.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them. The
sample application responds with its version and the variable MOOD, such as "one fine".
"""

from __future__ import annotations

import pytest

from steadlib.errors import StorageError
from tests.support.lab.databases import create_stateful_project
from tests.support.lab.deployments import DOMAIN, SECRET, deploy_greeter
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
DATA = "/hab/svc/greeter/data"
READ_RING_KEYS = "tail -qn 1 /hab/cache/keys/*.sym.key"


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
    assert "API_TOKEN" not in ann.stead("host", "remove", second, "--yes", "--leave-data")
    assert lab.run(second, *search).stdout == ""
    assert lab.run(second, f"cat {DATA}/guests").stdout == "bob"

    # A mount point cannot be deleted, so the purge fails until it is unmounted.
    lab.run_checked(third, f"mount -t tmpfs tmpfs {DATA}")
    purge = ("host", "remove", third, "--yes", "--purge")
    output = ann.stead(*purge, code=StorageError.exit_code)
    assert "could not delete /hab/svc/greeter" in output
    assert not any(
        claim in output for claim in ("deleted Stead", "deleted all files", "deleted its secrets")
    )
    assert lab.get(first, DOMAIN) == "one fine"
    lab.run_checked(third, f"umount {DATA}")
    ann.stead(*purge)
    assert lab.run(third, "ls -d /hab").stdout == ""
    assert ann.json("status")["problems"] == []


def test_a_lost_host_is_locked_out_of_the_ring_and_the_database(ann: Laptop, lab: Lab) -> None:
    def read_password() -> str:
        return ann.run("run", f"--host={first}", "printenv", "POSTGRESQL").stdout.strip()

    def can_log_in(password: str) -> bool:
        psql = "stead pkg exec greeter/postgresql psql -XAt -h 127.0.0.1 -U app"
        return lab.run(first, f"PGPASSWORD={password} {psql}", "SELECT 1").stdout == "1\n"

    first, second = hosts = lab.boot(2)
    create_stateful_project(ann, "postgresql", has_files=False)
    ann.stead("up", *format_host_options(hosts))
    ann.stead("set", "API_TOKEN", stdin=SECRET)
    known_password, known_key = read_password(), lab.run(first, READ_RING_KEYS).stdout
    lab.power_off(second)
    until(
        "the host is marked as dead",
        lambda: "dead" in lab.run(first, "stead ring members").stdout,
        interval_s=2,
    )

    # Stead cannot change the token, so the user must confirm that it stays valid.
    assert "API_TOKEN" in ann.stead("host", "remove", second, code=Exit.CONFLICT)
    assert can_log_in(known_password)
    ann.stead("host", "remove", second, "--yes")

    assert not can_log_in(known_password)
    assert can_log_in(read_password())
    assert known_key.strip() not in lab.run(first, READ_RING_KEYS).stdout
    assert ann.json("status")["problems"] == []

    # If the host returns, it is outside the ring, and the next deployment stops the project there.
    lab.power_on(second)
    lab.run(second, "stead sup status --wait 90")
    assert "web2" not in lab.run(first, "stead ring members | grep alive").stdout
    assert second in ann.stead("status", code=Exit.PROBLEM_FOUND)
    ann.stead("up", "--yes")
    assert lab.run(second, "grep -l server.p[l] /proc/*/cmdline").stdout == ""
    assert ann.json("status")["problems"] == []
