"""Tests for the S3 snapshot that preserves a ring's state when all of its hosts are replaced."""

from contextlib import ExitStack

import boto3
import pytest

from steadlib.clouds.aws.client import with_aws
from supervisor.features.clouds.aws.stored_object import S3Object
from tests.support.aws.instances import Instances
from tests.support.ring.secret_hosts import stead
from tests.support.sim.fleet.snapshots import NEWER, read_web
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.secret_service import FILES, WEB

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
URL = "s3://fleet/prod.snapshot"
CRASHING = {**FILES, "hooks/run": "#!/bin/sh\nexit 1\n"}


@pytest.fixture(autouse=True)
def bucket(aws):
    client = boto3.Session().client("s3", region_name="eu-west-1")
    client.create_bucket(
        Bucket="fleet", CreateBucketConfiguration={"LocationConstraint": "eu-west-1"}
    )
    client.close()


def test_write_with_an_outdated_version_is_rejected():
    async def write_twice(aws):
        stored = S3Object(aws, URL)
        for data in (b"first", b"second"):
            # The argument of `read` is a size limit in bytes.
            _, version = await stored.read(100)
            assert await stored.write(data, replacing=version)
            assert not await stored.write(b"outdated", replacing=version)
        return (await stored.read(100))[0]

    assert with_aws(write_twice) == b"second"


def test_state_survives_replacing_the_only_host_and_scaling_to_zero(aws, tmp_path):
    with ExitStack() as stack:
        instances = Instances(aws, tmp_path, stack)

        def launch(count):
            launched = [instances.launch() for _ in range(count)]
            hosts = [instances.start(*instance, f"--ring-snapshot={URL}") for instance in launched]
            for host in hosts:
                install_package(host.root, WEB, files=FILES)
            return hosts

        def terminate(host):
            host.stop()
            instances.terminate(host.root.path.name)

        def assert_state_restored(host):
            install_package(host.root, NEWER, files=CRASHING)
            host.load("t/web", strategy="rolling", wait_s=0)
            host.until_state("web", "ready")
            assert read_web(host) == (WEB, "saved", "first-value")
            assert NEWER in str(
                host.send_command("deploy status", group="web.default")["quarantine"]
            )

        # The first host stores a setting and a secret, and quarantines a crashing release.
        (first,) = launch(1)
        first.until(
            "the first snapshot is saved",
            lambda: first.send_command("ring records", prefix="ring/lineage")["rows"],
        )
        stead(first, "config", "apply", "web.default", "word=saved")
        stead(first, "config", "apply", "--secret", "web.default", "password", given="first-value")
        first.load("t/web", strategy="rolling", policy={"min_healthy_time": "1s"})
        install_package(first.root, NEWER, files=CRASHING)
        stead(first, "rollout", "start", "web.default", "--release", NEWER)
        first.until(
            "the release is rolled back",
            lambda: (
                first.send_command("deploy status", group="web.default")["result"] == "rolled back"
            ),
        )

        # Its replacement starts while it is still running.
        (second,) = launch(1)
        assert_state_restored(second)
        terminate(first)
        terminate(second)
        # With no host left, new hosts can only get the state from S3.
        for host in launch(2):
            assert_state_restored(host)
