"""A release that fails a fifth of its requests is caught at any request rate."""

import pytest

from tests.support.lab.deployments import DOMAIN
from tests.support.lab.laptop import naming
from tests.support.lab.status import break_server, load, read_status
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
EVERY_FIFTH = "$request =~ /cart/ && ++$::count % 5 == 0"


def deploy(ann, count, *, overlap):
    servers = ann.lab.boot(count)
    ann.lab.point(DOMAIN, *servers)
    ann.create("greeter", 'backup-at = "never"\n')
    if not overlap:
        ann.commit("habitat/plan.toml", "overlap = true", "overlap = false")
    ann.stead("up", *naming(servers), f"--domain={DOMAIN}")
    ann.commit()
    break_server(ann, EVERY_FIFTH)
    return servers


def test_three_hosts_without_overlap_roll_back_at_four_requests_per_second(ann, hosts):
    servers = deploy(ann, 3, overlap=False)
    with load(hosts, servers, 4 / 3) as codes:
        log = hosts.folder / f"{servers[0]}.codes"
        until("there is a baseline", lambda: len(log.read_text().split()) >= 40, within_s=90)
        ann.stead("up", code=11)
    print(f"{codes.count('500')} of {len(codes)} requests failed")
    assert 0 < len(codes) - codes.count("200") <= 25
    ann.stead("status")


def test_a_quiet_host_with_overlap_reports_the_release_after_its_rollout(ann, hosts):
    servers = deploy(ann, 1, overlap=True)
    with load(hosts, servers, 0.5) as codes:
        ann.stead("up")
        assert "unverified" in {check["result"] for check in ann.json("status")["checks"]}
        command = "stead incident list --json"
        until(
            "the incident",
            lambda: '"release"' in hosts.run(servers[0], command).stdout,
            within_s=250,
        )
    code, output = read_status(ann)
    print(output, f"{codes.count('500')} of {len(codes)} requests failed")
    assert code == 12
    assert "stead rollback" in output
    assert 0 < len(codes) - codes.count("200") <= 25
    ann.stead("rollback")
    ann.stead("status")
