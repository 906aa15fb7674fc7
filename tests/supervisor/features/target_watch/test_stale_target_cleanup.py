"""Test that a surviving host removes a crashed host's targets from the load balancer."""

import asyncio
from types import SimpleNamespace

import boto3
import pytest

from steadlib.clouds.aws.client import DEFAULT_TARGET, Aws
from supervisor.features.clouds.aws.balancers.target_groups import TargetGroups
from supervisor.features.clouds.aws.balancers.target_health import Target
from supervisor.features.clouds.aws.cloud import AwsCloud
from supervisor.features.target_watch.core.stale_targets import HostTargets
from supervisor.features.target_watch.stale_target_cleanup import StaleTargetCleaner
from supervisor.gossip.messages import MemberHealth
from supervisor.model.cloud import Clouds
from tests.support.aws.account.standalone import TargetGroup
from tests.support.aws.fake_aws import ACCOUNT
from tests.support.aws.fixtures import aws, aws_proxy, imds  # noqa: F401  fixtures

pytestmark = pytest.mark.slow

ME, DEAD = bytes([1]) * 16, bytes([2]) * 16
WEB = "aws-target-group:web"


class FakeHost:
    """The surviving host, which shares a target group with the crashed host."""

    def __init__(self, connection, dead_instance):
        self.clouds = Clouds({}, {"aws": AwsCloud(connection)})
        self.sys = SimpleNamespace(member_id=ME.hex())
        record = SimpleNamespace(targets={f"{WEB},port=http": "10.0.0.1:80"})
        self.services = {"web": SimpleNamespace(records=SimpleNamespace(current=record))}
        members = [
            SimpleNamespace(id=ME, health=MemberHealth.ALIVE),
            SimpleNamespace(id=DEAD, health=MemberHealth.DEAD),
        ]
        self.ring = SimpleNamespace(members=members)
        self.cleaner = StaleTargetCleaner(self)
        self.sync = SimpleNamespace(publish=self.publish)
        self.journal_lines = []
        self.journal = SimpleNamespace(
            write=lambda _kind, _subject, reason, **_: self.journal_lines.append(reason)
        )
        dead_host_targets = HostTargets(
            instance=dead_instance,
            account=ACCOUNT,
            region="eu-west-1",
            targets=((WEB, "10.0.0.2:80"),),
        )
        self.records = {
            f"member/{DEAD.hex()}/targets": SimpleNamespace(body=dead_host_targets.body())
        }

    def publish(self):
        for name, body in self.cleaner.facts().items():
            self.records[f"member/{ME.hex()}/{name}"] = SimpleNamespace(body=body)


def test_targets_are_removed_once_the_instance_has_stopped(aws, imds):  # noqa: F811
    imds.set_instance("i-0abc", address="10.0.0.1")
    group = TargetGroup(aws, TargetType="ip")
    ec2 = boto3.client("ec2", endpoint_url=aws.url, region_name="eu-west-1")
    instance = ec2.run_instances(ImageId="ami-12c6146b", MinCount=1, MaxCount=1)["Instances"][0][
        "InstanceId"
    ]

    async def main():
        connection = Aws()
        try:
            host = FakeHost(connection, instance)
            await TargetGroups(connection).register("web", DEFAULT_TARGET, Target("10.0.0.2", 80))
            await host.cleaner.refresh()
            events_before_stop = [event for _, event, _ in group.events]
            ec2.stop_instances(InstanceIds=[instance])
            await host.cleaner.refresh()
            await host.cleaner.refresh()
            return events_before_stop, host.journal_lines
        finally:
            await connection.close()

    events_before_stop, lines = asyncio.run(main())
    assert "deregistered" not in events_before_stop
    assert [event for _, event, _ in group.events].count("deregistered") == 1
    assert lines == [
        (
            "deregistered 10.0.0.2:80 in target group web: its host crashed, and instance "
            f"{instance} is stopped or terminated"
        )
    ]
