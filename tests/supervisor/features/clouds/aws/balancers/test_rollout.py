"""Tests for rolling updates of real supervisors behind a fake ELB target group."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path

import pytest

from tests.support.aws.account.standalone import NEVER_UNHEALTHY, TargetGroup, passes_health_check
from tests.support.aws.fake_aws import AwsProxy, MetadataService, query_error, serving
from tests.support.fleet.balancer import Traffic
from tests.support.fleet.fleet import Fleet, fleet
from tests.support.fleet.web_service import read_stop_times

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@contextmanager
def start_balanced_fleet(tmp_path: Path, count: int) -> Iterator[Fleet]:
    """Start `count` supervisors on fake EC2 instances, with their service in target group `web`."""
    with ExitStack() as stack:

        def environ(number: int) -> dict[str, str]:
            metadata = MetadataService()
            metadata.set_instance(f"i-{number}")
            stack.enter_context(serving(metadata.server))
            return {
                "AWS_EC2_METADATA_DISABLED": "false",
                "AWS_EC2_METADATA_SERVICE_ENDPOINT": metadata.url,
            }

        options = {"load_balancers": ["aws-target-group:web,port=port"]}
        yield stack.enter_context(
            fleet(tmp_path, count, options=options, environ=environ, deadline="60s")
        )


def test_no_request_is_lost_and_each_host_is_healthy_before_the_next_leaves(
    tmp_path: Path, aws: AwsProxy
) -> None:
    group = TargetGroup(
        aws, healthy=passes_health_check, initial_s=0.5, drain_s=1.0, **NEVER_UNHEALTHY
    )
    with start_balanced_fleet(tmp_path, 3) as cluster:
        with Traffic([], members=3, ports=lambda: [port for _, port in group.serving()]) as traffic:
            group.events.clear()
            release = cluster.install_release(2)
            cluster.deploy(release)
            status = cluster.wait_for_rollout(within_s=100)
        assert status["result"] == "done", cluster.format_status()
        assert cluster.all_serve(release)
        assert traffic.report.failed[:9] == [], len(traffic.report.failed)
        assert traffic.report.max_unavailable <= 1
        assert traffic.report.releases.keys() == {1, 2}, "requests went to one release only"
        # Both releases served enough requests for the result to be meaningful.
        assert min(traffic.report.releases.values()) > 50

        stopped = [
            (read_stop_times(host.root)[0], "stopped", f"i-{number}")
            for number, host in enumerate(cluster.members)
        ]
        timeline = sorted(
            [*((at, event, endpoint[0]) for at, event, endpoint in group.events), *stopped]
        )
        assert [event for _, event, _ in timeline] == [
            "deregistered",
            "drained",
            "stopped",
            "registered",
            "healthy",
        ] * 3, timeline
        assert all(
            # Each run of five events belongs to one host.
            current[2] == following[2]
            for number, (current, following) in enumerate(pairwise(timeline))
            if number % 5 != 4
        ), timeline


def test_rollout_waits_and_reports_the_reason_while_registration_is_denied(
    tmp_path: Path, aws: AwsProxy
) -> None:
    """The second host keeps serving until the first host can register again."""
    group = TargetGroup(aws, drain_s=0.1)
    with start_balanced_fleet(tmp_path, 2) as cluster:
        cluster.until("both hosts receive requests", lambda: len(group.serving()) == 2)
        refusal = query_error("AccessDenied", status=403)
        aws.rules.insert(0, lambda call: refusal if call.action == "RegisterTargets" else None)
        release = cluster.install_release(2)
        cluster.deploy(release)
        cluster.until(
            "the missing permission is reported",
            lambda: (
                "allow elasticloadbalancing:RegisterTargets in the role's policy"
                in cluster.format_status()
            ),
        )
        assert cluster.get_updating_host()
        assert len(group.serving()) == 1
        del aws.rules[0]
        assert cluster.wait_for_rollout()["result"] == "done", cluster.format_status()
        assert cluster.all_serve(release)
