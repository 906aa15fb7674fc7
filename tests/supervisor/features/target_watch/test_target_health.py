"""Test of shared health polling by two supervisors whose services are in one target group."""

from contextlib import ExitStack

import pytest

from hart.root import Root
from supervisor.features.target_watch import target_health
from tests.support.aws.account.standalone import TargetGroup
from tests.support.aws.fake_aws import MetadataService, serving
from tests.support.aws.fixtures import aws, aws_proxy  # noqa: F401  fixtures
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def get_health(host):
    """Return whether the host's target is healthy, and the reason."""
    (row,) = host.service_status("web")["load_balancers"]
    return row.get("ok"), row.get("because", "")


def test_unhealthy_target_is_detected_quickly(tmp_path, aws, monkeypatch):  # noqa: F811
    """One host polls for both; on its own, the other host would only notice after minutes."""
    monkeypatch.setattr(target_health, "GROUP_POLL_S", 3.0)
    unhealthy, port = set(), free_port()
    TargetGroup(aws, healthy=lambda endpoint: endpoint not in unhealthy)
    with ExitStack() as stack:
        hosts = {}
        for number in range(2):
            imds, root = MetadataService(), Root(tmp_path / f"h{number}")
            imds.set_instance(f"i-{number}")
            stack.enter_context(serving(imds.server))
            install_package(root, "t/web/1/20260101000000")
            gossip_options = (
                [f"--listen-gossip=127.0.0.1:{free_port()}", f"--peer=127.0.0.1:{port}"]
                if number
                else [f"--listen-gossip=127.0.0.1:{port}"]
            )
            env = {
                "AWS_EC2_METADATA_SERVICE_ENDPOINT": imds.url,
                "AWS_EC2_METADATA_DISABLED": "false",
            }
            host = stack.enter_context(
                run_supervisor(
                    root, *gossip_options, "--no-mdns", "--http-disable", "--network=local", env=env
                )
            )
            host.load("t/web", load_balancers=["aws-target-group:web"])
            hosts[host.send_command("sup status")["member_id"]] = host, (f"i-{number}", 80)
        # The host with the lowest member ID polls, so the other host's target is made unhealthy.
        (first, _), (second, endpoint) = (hosts[member_id] for member_id in sorted(hosts))
        first.until("both are healthy", lambda: get_health(first)[0] and get_health(second)[0])
        unhealthy.add(endpoint)
        second.until("the target is reported as unhealthy", lambda: get_health(second)[0] is False)
        assert get_health(second)[1].startswith(
            f"{endpoint[0]}:80 in target group web is unhealthy"
        )
        assert get_health(first)[0]
        unhealthy.clear()
        second.until("the target is healthy again", lambda: get_health(second)[0])
