"""A rollout over three hosts behind a load balancer that follows a target group, with 200 requests
a second.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path

import pytest

from tests.support.aws.fake_aws import Front, MetadataService, query_error, serving
from tests.support.aws.target_groups import TargetGroups, accepts, create_group
from tests.support.fleet.balancer import Traffic
from tests.support.fleet.fleet import Fleet, fleet
from tests.support.fleet.web_service import stops

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@contextmanager
def behind(tmp_path: Path, count: int) -> Iterator[Fleet]:
    """A fleet in which each supervisor has its own EC2 instance, and the service is in target group
    `web`.
    """
    with ExitStack() as stack:

        def environ(number: int) -> dict[str, str]:
            metadata = MetadataService()
            metadata.be(f"i-{number}")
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
    tmp_path: Path, aws: Front
) -> None:
    create_group(aws)
    group = TargetGroups(aws, healthy=accepts, initial_s=0.5, drain_s=1.0, slow=True)
    with behind(tmp_path, 3) as made:
        with Traffic([], members=3, ports=lambda: [port for _, port in group.serving()]) as traffic:
            group.events.clear()
            good = made.lay(2)
            made.deploy(good)
            found = made.until_over(within_s=100)
        assert found["result"] == "done", made.told()
        assert made.all_serve(good)
        assert traffic.report.failed[:9] == [], len(traffic.report.failed)
        assert traffic.report.most_away <= 1
        assert traffic.report.releases.keys() == {1, 2}, "requests went to one release only"
        assert min(traffic.report.releases.values()) > 50

        stopped = [
            (stops(host.root)[0], "stopped", f"i-{number}")
            for number, host in enumerate(made.members)
        ]
        story = sorted([*((at, what, place[0]) for at, what, place in group.events), *stopped])
        assert [what for _, what, _ in story] == [
            "deregistered",
            "drained",
            "stopped",
            "registered",
            "healthy",
        ] * 3, story
        assert all(
            one[2] == following[2]
            for number, (one, following) in enumerate(pairwise(story))
            if number % 5 != 4
        ), story


def test_a_rollout_waits_while_aws_refuses_and_says_why(tmp_path: Path, aws: Front) -> None:
    """The first host is registered when it is allowed again; until then the second one serves."""
    create_group(aws)
    group = TargetGroups(aws, drain_s=0.1)
    with behind(tmp_path, 2) as made:
        made.until("both get requests", lambda: len(group.serving()) == 2)
        refusal = query_error("AccessDenied", status=403)
        aws.rules.insert(0, lambda call: refusal if call.action == "RegisterTargets" else None)
        good = made.lay(2)
        made.deploy(good)
        made.until(
            "it says why",
            lambda: (
                "allow elasticloadbalancing:RegisterTargets in the role's policy" in made.told()
            ),
        )
        assert made.switching()
        assert len(group.serving()) == 1
        del aws.rules[0]
        assert made.until_over()["result"] == "done", made.told()
        assert made.all_serve(good)
