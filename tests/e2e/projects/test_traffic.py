"""End-to-end tests that a release with a 20% error rate is detected even with little traffic.

With `overlap`, the old and the new instance run side by side during an update.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

import pytest

from tests.support.lab.deployments import DOMAIN
from tests.support.lab.laptop import Exit, format_host_options
from tests.support.lab.status import break_server, generate_load, read_status
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
EVERY_FIFTH = "$request =~ /cart/ && ++$::count % 5 == 0"


def deploy(ann, count, *, overlap):
    """Deploy a working release, and then commit a change that fails every fifth request."""
    hosts = ann.lab.boot(count)
    ann.lab.point_dns(DOMAIN, *hosts)
    ann.create("greeter", 'backup-at = "never"\n')
    if not overlap:
        ann.commit("habitat/plan.toml", "overlap = true", "overlap = false")
    ann.stead("up", *format_host_options(hosts), f"--domain={DOMAIN}")
    ann.commit()
    break_server(ann, EVERY_FIFTH)
    return hosts


def test_failing_release_is_rolled_back_at_four_requests_per_second(ann, lab):
    hosts = deploy(ann, 3, overlap=False)
    # The rate is in requests per second for each of the three hosts.
    with generate_load(lab, hosts, 4 / 3) as codes:
        log = lab.folder / f"{hosts[0]}.codes"
        until("there is a baseline", lambda: len(log.read_text().split()) >= 40, within_s=90)
        ann.stead("up", code=Exit.SERVICE_FAILED)
    print(f"{codes.count('500')} of {len(codes)} requests failed")
    # The fault must be detected before more than 25 requests have failed.
    assert 0 < len(codes) - codes.count("200") <= 25
    ann.stead("status")


def test_failing_release_on_low_traffic_host_is_reported_after_rollout(ann, lab):
    hosts = deploy(ann, 1, overlap=True)
    # One request every two seconds is too few for the rollout to judge the release.
    with generate_load(lab, hosts, 0.5) as codes:
        ann.stead("up")
        assert "unverified" in {check["result"] for check in ann.json("status")["checks"]}
        command = "stead incident list --json"
        until(
            "an incident is opened",
            lambda: '"release"' in lab.run(hosts[0], command).stdout,
            within_s=250,
            interval_s=4,
        )
    code, output = read_status(ann)
    print(output, f"{codes.count('500')} of {len(codes)} requests failed")
    assert code == Exit.PROBLEM_FOUND
    assert "stead rollback" in output
    # The fault must be detected before more than 25 requests have failed.
    assert 0 < len(codes) - codes.count("200") <= 25
    ann.stead("rollback")
    ann.stead("status")
