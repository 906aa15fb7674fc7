"""Tests that boot the template's user data under real cloud-init and systemd.

Each host starts as the replacement in an Auto Scaling instance refresh.
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

import boto3
import pytest

from hart.keys.cache import KeyCache
from hart.root import Root
from tests.support import debian, forked, release_builds
from tests.support.aws.account.standalone import TargetGroup, passes_health_check
from tests.support.aws.debian_host import AMAZON_LINUX, PACKAGES, DebianHost
from tests.support.aws.fake_aws import AwsProxy, moto, serving
from tests.support.aws.instances import Instances
from tests.support.aws.stack_group import StackGroup
from tests.support.fleet.balancer import Traffic
from tests.support.lab.lab import find_skip_reason
from tests.support.network_isolation import entered, loopback_only
from tests.support.supervisor.real_depot import KEY, depot
from tests.support.waiting import until

pytestmark = [
    # Only building the images needs the network. The hosts are restricted to loopback.
    pytest.mark.network,
    pytest.mark.slow,
    pytest.mark.timeout(900),
    pytest.mark.skipif(bool(find_skip_reason()), reason=find_skip_reason()),
]
PORT = 8080  # The template's default application port.
READY_S = 300.0  # This allows for a busy machine. A host is normally in service after 20 s.
SERVER = r"""
use strict; use IO::Select; use IO::Socket::INET;
my $stop = 0;
$SIG{TERM} = sub { $stop = 1 };
my $server = IO::Socket::INET->new(LocalAddr => "127.0.0.1", LocalPort => $ARGV[0], Listen => 128, ReuseAddr => 1) or die $!;
until ($stop) {
    IO::Select->new($server)->can_read(0.05) or next;
    my $client = $server->accept or next;
    while (my $line = <$client>) { last if $line eq "\r\n" }
    print $client "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{\"release\": 1}";
    close $client;
}
"""  # noqa: E501
FILES = {
    "server.pl": SERVER,
    "hooks/run": "#!/bin/sh\nexec perl {{pkg.path}}/server.pl {{cfg.port}}\n",
    "default.toml": f"port = {PORT}\n",
    "service.toml": f'[ready]\ntcp = "127.0.0.1:{PORT}"\n',
    "config/service.json": "",
}


@dataclass
class Artifacts:
    """The Debian root file system and the Stead archive that an instance starts from."""

    system: Path
    archive: Path

    @property
    def sha256(self) -> str:
        return self.archive.name.removesuffix(".tar.gz").rpartition("-")[2]


@pytest.fixture(scope="module")
def artifacts() -> Artifacts:
    (archive,) = (release_builds.build_current() / "by-digest").iterdir()
    return Artifacts(debian.minimal_system(*PACKAGES), archive)


@pytest.fixture(scope="module")
def isolated_moto() -> Iterator[tuple[Path, int]]:
    """Yield a network namespace that has only loopback, and the port of a moto server in it."""
    with ExitStack() as stack:
        with loopback_only():
            namespace = stack.enter_context(Path("/proc/thread-self/ns/net").open("rb"))
            port = stack.enter_context(moto())
        yield Path(f"/proc/self/fd/{namespace.fileno()}"), port


@pytest.fixture
def aws(isolated_moto: tuple[Path, int]) -> Iterator[AwsProxy]:
    """Run the test in moto's network namespace, with an empty AWS account."""
    namespace, port = isolated_moto
    with entered(namespace):
        proxy = AwsProxy(port)
        proxy.reset()
        with serving(proxy.server):
            yield proxy


class OtherHost(BaseHTTPRequestHandler):
    """A stub of the web service on the host that is not replaced."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(b'{"release": 1}')

    def log_message(self, *_: object) -> None: ...


class OtherServer(ThreadingHTTPServer):
    # With the default backlog of 5, the kernel drops connections when this process stalls.
    request_queue_size = 512


@contextmanager
def start_refresh(
    directory: Path,
    artifacts: Artifacts,
    aws: AwsProxy,
    *options: str,
    files: dict[str, str] = FILES,
    image: str = "",
    timeout_s: int = 600,
) -> Iterator[SimpleNamespace]:
    """Start an instance refresh of a group with one healthy host, and boot the replacement."""
    with ExitStack() as stack:
        instances = Instances(aws, directory, stack)
        balancer = TargetGroup(
            aws,
            "prod-8080",
            Port=PORT,
            healthy=lambda endpoint: endpoint[0] == "i-other" or passes_health_check(endpoint),
            drain_s=1.0,
        )
        # Upload directly to moto, because the proxy would parse the archive as form data.
        moto_url = f"http://127.0.0.1:{aws.moto_port}"
        bucket = boto3.client(
            "s3",
            endpoint_url=moto_url,
            region_name="eu-west-1",
            aws_access_key_id="t",
            aws_secret_access_key="t",
        )
        for name in ("acme-stead", "ring"):
            bucket.create_bucket(
                Bucket=name, CreateBucketConfiguration={"LocationConstraint": "eu-west-1"}
            )
        bucket.upload_file(str(artifacts.archive), "acme-stead", artifacts.archive.name)
        source = stack.enter_context(depot(directory / "depot"))
        source.publish("t/web/1.0/20260101000000", files=files)
        author = Root(directory / "author")
        KeyCache(author.keys).store(KEY.public)
        base_options = [
            "--archive",
            f"s3://acme-stead/{artifacts.archive.name}",
            "--sha256",
            artifacts.sha256,
            "--service",
            "t/web",
            "--url",
            source.url,
        ]
        environment = {**os.environ, "STEAD_ROOT": str(author.path)}
        result = forked.stead(
            "aws",
            "template",
            *base_options,
            "--notify",
            "eventbridge",
            "--json",
            *options,
            env=environment,
        )
        assert result.returncode == 0, result.stderr

        group = StackGroup(aws, json.loads(result.stdout))
        instance, address = instances.launch()
        metadata = instances.metadata[instance]
        group.start_refresh()
        group.launch(instance, metadata, address=address)
        stack.enter_context(serving(metadata.server))
        host = DebianHost(directory / "host", artifacts.system)
        stack.callback(host.kill)
        endpoints = {
            "AWS_ENDPOINT_URL": aws.url,
            "AWS_EC2_METADATA_SERVICE_ENDPOINT": metadata.url,
        }
        host.launch(group.user_data(LaunchTimeout=timeout_s), endpoints, image)
        try:
            yield SimpleNamespace(
                group=group,
                host=host,
                instance=instance,
                metadata=metadata,
                balancer=balancer,
                s3=bucket,
            )
        except AssertionError as error:
            raise AssertionError(host.logs()) from error


def test_the_name_of_the_archive_contains_its_digest(artifacts: Artifacts) -> None:
    assert hashlib.sha256(artifacts.archive.read_bytes()).hexdigest() == artifacts.sha256


def assert_launch_succeeds(scenario: SimpleNamespace) -> None:
    group, instance = scenario.group, scenario.instance
    until("the host is in service", lambda: group.in_service() == {instance}, within_s=READY_S)
    until("the launch has finished", (scenario.host.disk / "var/lib/stead-launch/done").exists)
    assert (instance, PORT) in scenario.balancer.serving()
    assert scenario.s3.head_object(Bucket="ring", Key="prod.snapshot")["ContentLength"] > 0
    assert (group.signals, group.notifications) == ([(instance, "SUCCESS")], [])


def test_an_amazon_linux_host_is_installed_with_the_aws_cli_and_dnf(
    tmp_path: Path, artifacts: Artifacts, aws: AwsProxy
) -> None:
    with start_refresh(tmp_path, artifacts, aws, image=AMAZON_LINUX) as scenario:
        assert_launch_succeeds(scenario)
        # The image has stubs for both programs, which log their calls.
        assert (scenario.host.disk / "var/log/stand-ins").read_text() == "aws\ndnf\n"


def test_a_host_serves_before_and_after_a_reboot_and_drains_without_a_failed_request(
    tmp_path: Path, artifacts: Artifacts, aws: AwsProxy
) -> None:
    with start_refresh(tmp_path, artifacts, aws) as scenario:
        group, host, instance, balancer = (
            scenario.group,
            scenario.host,
            scenario.instance,
            scenario.balancer,
        )
        assert_launch_succeeds(scenario)

        # Reboot the host.
        host.shut_down()
        assert not passes_health_check((instance, PORT))
        host.boot()
        until(
            "the host serves again",
            lambda: (
                passes_health_check((instance, PORT)) and (instance, PORT) in balancer.serving()
            ),
            within_s=READY_S,
        )

        # Add a second target, then terminate the host under load.
        other = OtherServer(("127.0.0.1", 0), OtherHost)
        target = {"Id": "i-other", "Port": other.server_port}
        balancer.RegisterTargets({"TargetGroupArn": balancer.resource.id, "Targets": [target]})
        until("both hosts receive requests", lambda: len(balancer.serving()) == 2)
        with (
            serving(other),
            Traffic(
                [], members=2, ports=lambda: [port for _, port in balancer.serving()], rate=100.0
            ) as traffic,
        ):
            group.group.desired = 0  # No replacement follows.
            group.terminate(instance, scenario.metadata)
            until("the host has drained", lambda: group.states[instance] == "Terminating:Proceed")
            host.kill()
        assert (traffic.report.failed, traffic.report.max_unavailable) == ([], 1)
        assert (group.signals, group.notifications) == ([(instance, "SUCCESS")], [])


@pytest.mark.parametrize(
    ("options", "files", "timeout_s", "reason"),
    [
        pytest.param(
            ("--sha256", "0" * 64), {}, 10, "does not match the SHA-256", id="wrong-checksum"
        ),
        pytest.param(
            ("--url", "http://127.0.0.1:9"), {}, 10, "127.0.0.1:9", id="unreachable-depot"
        ),
        pytest.param(
            (), {"hooks/health-check": "#!/bin/sh\nexit 2\n"}, 30, "health", id="never-healthy"
        ),
    ],
)
def test_a_failed_launch_stops_the_refresh_and_reports_why(
    tmp_path: Path,
    artifacts: Artifacts,
    aws: AwsProxy,
    options: tuple[str, ...],
    files: dict[str, str],
    timeout_s: int,
    reason: str,
) -> None:
    with start_refresh(
        tmp_path, artifacts, aws, *options, files=FILES | files, timeout_s=timeout_s
    ) as scenario:
        group = scenario.group
        until(
            "the launch has finished",
            lambda: group.states[scenario.instance] != "Pending:Wait",
            within_s=READY_S,
        )
        assert (group.in_service(), group.refreshes[0]["Status"]) == ({"i-old"}, "Cancelled")
        (notification,) = group.notifications
        assert reason in notification["because"]
