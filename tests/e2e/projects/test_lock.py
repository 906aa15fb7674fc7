"""A project whose ring is locked by one setting."""

import json

import pytest

from tests.support.lab.deployments import DOMAIN, SECRET, deployed, pages
from tests.support.ring.operator_keys import write_key

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]


def test_a_locked_project_is_deployed_changed_and_restored(ann, hosts, tmp_path):
    line = write_key(tmp_path / "keys", "ann")
    ann.env["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/ann")
    first, second = deployed(ann, 2, f'operators = ["{line}"]\ndatabase = "postgresql"\n')
    assert pages(hosts, [first, second]) == {"one fine"}
    assert hosts.run(second, "stead config apply greeter.default port=9999").returncode == 8

    ann.stead("set", "API_TOKEN", given=SECRET)
    ann.stead("set", "MOOD=glad")
    ann.stead("rollback")

    write_key(tmp_path / "keys", "eve")
    ann.env["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/eve")
    for command in (["down"], ["host", "remove", second]):
        ann.stead(*command, "--yes", code=8)
    assert pages(hosts, [first, second]) == {"one fine"}
    ann.env["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/ann")

    (third,) = hosts.boot(1)
    hosts.point(DOMAIN, first, second, third)
    ann.stead("host", "add", third)
    assert pages(hosts, [first, second, third]) == {"one fine"}
    ann.stead("backup")
    ann.stead("restore", "--yes")
    ann.stead("host", "remove", second, "--yes")
    assert pages(hosts, [first, third]) == {"one fine"}
    assert ann.json("status")["problems"] == []
    status = hosts.run(third, "stead ring operators --json").stdout
    assert all(part in status for part in ('"locked": true', '"unpermitted": []'))

    # Root recovers from the loss of the key.
    new_line = write_key(tmp_path / "keys", "new")
    ann.env["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/new")
    for host in (first, third):
        hosts.feed(host, "tee /tmp/operators", new_line.encode())
        assert hosts.run(host, "stead ring lock --pin /tmp/operators").returncode == 0
    ann.commit("stead.toml", line, new_line)
    ann.stead("up", "--yes")
    assert '"pinned": false' in hosts.run(third, "stead ring operators --json").stdout

    ann.commit("stead.toml", f'["{new_line}"]', "[]")
    assert any("operators" in warning for warning in ann.json("status")["warnings"])
    ann.stead("up", "--yes")
    ann.git("checkout", "--quiet", "HEAD~1")
    ann.stead("up", "--yes", code=6)
    ann.stead("host", "remove", third, "--yes", code=6)  # This command deploys no commit.
    assert '"locked": false' in hosts.run(third, "stead ring operators --json").stdout


def test_a_project_stays_locked_when_its_hosts_are_lost(ann, hosts, tmp_path):
    line = write_key(tmp_path / "keys", "ann")
    ann.env["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/ann")
    (first,) = deployed(ann, 1, f'operators = ["{line}"]\ndatabase = "postgresql"\n')
    ann.stead("backup", f"--copy-to={tmp_path / 'copy'}")
    second, third, fourth = hosts.boot(3)
    # The first restore forms a new ring, and the second adds a host to it.
    for lost, remaining in ((first, [second, third]), (second, [third, fourth])):
        hosts.lose(lost)
        hosts.point(DOMAIN, *remaining)
        options = [f"--host={host}" for host in remaining]
        ann.stead("restore", *options, f"--from={tmp_path / 'copy'}", "--yes")
        assert pages(hosts, remaining) == {"one fine"}
        for host in remaining:
            status = json.loads(hosts.run(host, "stead ring operators --json").stdout)
            assert (status["locked"], status["unpermitted"]) == (True, [])
