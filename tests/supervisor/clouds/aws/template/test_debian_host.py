"""The acceptance trial of the template: its user data makes a host of a minimal Debian that has no Python and reaches no package index."""

from __future__ import annotations

import json
import os
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory

import boto3
import pytest

from hart.dataclass import dataclass
from hart.keys.cache import KeyCache
from hart.root import Root
from tests import debian, forked
from tests.e2e.balancer import Traffic
from tests.e2e.story import until
from tests.isolation import loopback_only
from tests.paths import PROJECT
from tests.supervisor.clouds.aws.front import Front, moto, serving
from tests.supervisor.clouds.aws.instances import Instances
from tests.supervisor.clouds.aws.scaling.group import Group
from tests.supervisor.clouds.aws.target_groups import Registered, TargetGroups, accepts, create_group
from tests.supervisor.clouds.aws.template.debian_host import role, started
from tests.supervisor.real_depot import KEY, depot
from tests.temporary_files import MEMORY, in_memory

pytestmark = [
    pytest.mark.network,  # for Debian's packages and those of the archive; the trial itself has no way out
    pytest.mark.slow,
    pytest.mark.xdist_group(__name__),
    pytest.mark.timeout(900),
    pytest.mark.skipif(bool(debian.impossible()), reason=debian.impossible()),
]
PORT = 8080  # of the application, as in the template
READY_S = 300.0  # on a busy machine; else a host is in service after 20 s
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
"""
FILES = {
    "server.pl": SERVER,
    "hooks/run": "#!/bin/sh\nexec perl {{pkg.path}}/server.pl {{cfg.port}}\n",
    "default.toml": f"port = {PORT}\n",
    "service.toml": f'[ready]\ntcp = "127.0.0.1:{PORT}"\n',
    "config/service.json": "",
}


@dataclass
class Made:
    """What exists before an instance starts."""

    system: Path
    archive: Path

    @property
    def sha256(self) -> str:
        return self.archive.with_name(f"{self.archive.name}.sha256").read_text().split()[0]


@pytest.fixture(scope="module")
def made() -> Iterator[Made]:
    """A system's root directory, and meanwhile the archive as `make release` writes it. Both are many files: in memory if there is room."""
    with TemporaryDirectory(dir=MEMORY if in_memory() else None) as name:
        folder = Path(name)
        with (folder / "release.log").open("wb") as log:
            command = [PROJECT / "plans/stead/release", forked.STEAD, folder / "dist"]
            release = subprocess.Popen(command, env={**os.environ, "TMPDIR": name, "WITH": ""}, stdout=log, stderr=log)
        try:
            system = debian.minimal_system(folder, "curl", "nftables", "passwd")
            assert release.wait(600) == 0, (folder / "release.log").read_text()
        finally:
            release.kill()
            release.wait()
        (archive,) = (folder / "dist").glob("*.tar.gz")
        yield Made(system, archive)


class OtherHost(BaseHTTPRequestHandler):
    """The service on the host that stays."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(b'{"release": 1}')

    def log_message(self, *_: object) -> None: ...


class OtherServer(ThreadingHTTPServer):
    request_queue_size = 512  # with the usual 5, the kernel drops connections during a pause of this process


def user_data(made: Made, url: str, author: Root) -> str:
    """Of the template, after CloudFormation."""
    options = ["--archive", f"s3://acme-stead/{made.archive.name}", "--sha256", made.sha256, "--service", "t/web", "--url", url, "--json"]
    done = forked.stead("aws", "template", *options, env={**os.environ, "STEAD_ROOT": str(author.path)})
    assert done.returncode == 0, done.stderr
    text = json.loads(done.stdout)["Resources"]["HostTemplate"]["Properties"]["LaunchTemplateData"]["UserData"]["Fn::Base64"]["Fn::Sub"]
    filled = {"AWS::Region": "eu-west-1", "AWS::URLSuffix": "amazonaws.com"}
    return re.sub(r"\$\{(!?)([^}]+)\}", lambda found: f"${{{found[2]}}}" if found[1] else filled[found[2]], text)


def test_a_host_without_python_serves_and_ends_without_a_failed_request(tmp_path: Path, made: Made) -> None:
    """The archive comes from a bucket, the service from a depot. Both are in the host's network, and nothing else is."""
    assert not list(made.system.glob("usr/bin/python*"))
    with ExitStack() as stack:
        stack.enter_context(loopback_only())
        front = Front(stack.enter_context(moto()))
        stack.enter_context(serving(front.server))
        instances, scaling = Instances(front, tmp_path, stack), Group(front)
        balancer = TargetGroups(front, healthy=lambda place: place[0] == "i-other" or accepts(place), drain_s=1.0)
        create_group(front, "prod-8080", port=PORT)
        bucket = boto3.client("s3", endpoint_url=front.url, region_name="eu-west-1", aws_access_key_id="t", aws_secret_access_key="t")
        bucket.create_bucket(Bucket="acme-stead", CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})
        bucket.upload_file(str(made.archive), "acme-stead", made.archive.name)
        other = OtherServer(("127.0.0.1", 0), OtherHost)
        stack.enter_context(serving(other))
        balancer.targets["i-other", other.server_port] = Registered(time.monotonic())
        source = stack.enter_context(depot(tmp_path / "depot"))
        source.publish("t/web/1.0/20260101000000", files=FILES)
        author = Root(tmp_path / "author")
        KeyCache(author.keys).store(KEY.public)

        instance, address = instances.launch()
        metadata = instances.metadata[instance]
        scaling.launch(instance, metadata, address=address)
        metadata.values["meta-data/tags/instance/aws:autoscaling:groupName"] = "fleet"
        metadata.values["meta-data/iam/security-credentials/"] = "hosts"
        metadata.values["meta-data/iam/security-credentials/hosts"] = role(front.role("hosts", instance))
        stack.enter_context(serving(metadata.server))
        environment = {"AWS_ENDPOINT_URL": front.url, "AWS_EC2_METADATA_SERVICE_ENDPOINT": metadata.url}
        host = stack.enter_context(started(made.system, user_data(made, source.url, author), environment))
        try:
            until("it gets requests", lambda: (instance, PORT) in balancer.serving(), within_s=READY_S)
            until("it is in service", lambda: scaling.states[instance] == "InService")
            until("its user data is done", lambda: host.exit_code == 0)
            with Traffic([], members=2, ports=lambda: [port for _, port in balancer.serving()], rate=100.0) as traffic:
                scaling.terminate(instance, metadata)
                until("it may end", lambda: scaling.states[instance] == "Terminated")
                host.process.kill()
        except AssertionError as error:
            raise AssertionError(host.logs()) from error
        assert (traffic.report.failed, traffic.report.most_away) == ([], 1)
