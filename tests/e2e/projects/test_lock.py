"""End-to-end tests of the `operators` setting, which locks a project's ring (its cluster).

A locked ring accepts only changes that are signed with the key of a listed operator.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them. The
sample application responds with its version and the variable MOOD, such as "one fine".
"""

import json

import pytest

from tests.support.lab.deployments import DOMAIN, SECRET, deploy_greeter, fetch_pages
from tests.support.lab.laptop import Exit
from tests.support.ring.operator_keys import write_key

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]


def read_lock(lab, host):
    return json.loads(lab.run(host, "stead ring operators --json").stdout)


def assert_locked(lab, host):
    """Assert that a host is locked, and runs no service without an operator's permission."""
    lock = read_lock(lab, host)
    assert (lock["locked"], lock["unpermitted"]) == (True, [])


def test_locked_project_can_be_managed_only_with_operator_key(ann, lab, tmp_path):
    public_key = write_key(tmp_path / "keys", "ann")
    ann.env["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/ann")
    (first,) = deploy_greeter(ann, 1, f'operators = ["{public_key}"]\ndatabase = "postgresql"\n')
    ann.stead("set", "API_TOKEN", stdin=SECRET)
    (second,) = lab.boot(1)
    lab.point_dns(DOMAIN, first, second)
    ann.stead("host", "add", second)
    assert fetch_pages(lab, [first, second]) == {"one fine"}
    assert lab.run(second, "stead config apply greeter.default port=9999").returncode == Exit.DENIED

    ann.stead("set", "MOOD=glad")
    ann.stead("rollback")

    # A key that is not listed cannot change the project.
    write_key(tmp_path / "keys", "eve")
    ann.env["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/eve")
    for command in (["down"], ["host", "remove", second]):
        ann.stead(*command, "--yes", code=Exit.DENIED)
    assert fetch_pages(lab, [first, second]) == {"one fine"}
    ann.env["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/ann")

    # The ring stays locked through a restore.
    ann.stead("backup")
    ann.stead("restore", "--yes")
    assert fetch_pages(lab, [first, second]) == {"one fine"}
    assert_locked(lab, second)

    # If the key is lost, root can pin a new one on each host.
    new_public_key = write_key(tmp_path / "keys", "new")
    ann.env["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/new")
    for host in (first, second):
        lab.run_checked(host, "tee /tmp/operators", new_public_key.encode())
        assert lab.run(host, "stead ring lock --pin /tmp/operators").returncode == 0
    ann.commit("stead.toml", public_key, new_public_key)
    ann.stead("up", "--yes")
    # The deployment has published the new key, so the local pin is no longer needed.
    assert read_lock(lab, second)["pinned"] is False

    ann.stead("host", "remove", second, "--yes")
    ann.commit()
    lab.point_dns(DOMAIN, first)
    assert ann.json("status")["problems"] == []
    assert_locked(lab, first)

    # An empty list unlocks the ring, and an older checkout cannot lock it again.
    ann.commit("stead.toml", f'["{new_public_key}"]', "[]")
    assert any("operators" in warning for warning in ann.json("status")["warnings"])
    ann.stead("up", "--yes")
    ann.git("checkout", "--quiet", "HEAD~1")
    ann.stead("up", "--yes", code=Exit.CONFLICT)
    # This command deploys no commit, so a different check must refuse it.
    assert "would revert" in ann.stead("host", "add", first, "--yes", code=Exit.CONFLICT)
    assert read_lock(lab, first)["locked"] is False


def test_a_project_stays_locked_when_its_hosts_are_lost(ann, lab, tmp_path):
    public_key = write_key(tmp_path / "keys", "ann")
    ann.env["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/ann")
    (first,) = deploy_greeter(ann, 1, f'operators = ["{public_key}"]\ndatabase = "postgresql"\n')
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    second, third, fourth = lab.boot(3)
    # The first restore forms a new ring, and the second adds a host to it.
    for lost, remaining in ((first, [second, third]), (second, [third, fourth])):
        lab.power_off(lost)
        lab.point_dns(DOMAIN, *remaining)
        options = [f"--host={host}" for host in remaining]
        ann.stead("restore", *options, f"--from={tmp_path / 'copy'}", "--yes")
        assert fetch_pages(lab, remaining) == {"one fine"}
        for host in remaining:
            assert_locked(lab, host)
