"""Fake EC2 instances that have loopback addresses and run real supervisors."""

from __future__ import annotations

import os
import re
import signal
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from tests.support.aws.fake_aws import AwsProxy, MetadataService, forward, serving
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor

KEY = generate_ring_key("prod", "20260101000000")


class Instances:
    """A set of EC2 instances in moto.

    `metadata` maps each instance ID to its metadata service. `stead` is the command that starts
    supervisors. By default, they are forked from the test process.
    """

    def __init__(
        self, aws: AwsProxy, path: Path, stack: ExitStack, *, stead: Sequence[str] = ()
    ) -> None:
        self.aws, self.path, self.stack, self.stead = aws, path, stack, stead
        self.port, self.count = free_port(), 0
        self.metadata = defaultdict[str, MetadataService](MetadataService)
        vpc = self._call_ec2("CreateVpc", CidrBlock="127.0.0.0/16")["vpcId"]
        self.subnet = self._call_ec2("CreateSubnet", VpcId=vpc, CidrBlock="127.0.1.0/24")[
            "subnetId"
        ]

    def _call_ec2(self, action: str, **parameters: Any) -> dict[str, str]:
        headers = {
            "Authorization": (
                "AWS4-HMAC-SHA256 Credential=test/20260101/eu-west-1/ec2/aws4_request, "
                "SignedHeaders=host, Signature=0"
            )
        }
        headers |= {"Content-Type": "application/x-www-form-urlencoded"}
        body = urlencode({"Action": action, "Version": "2016-11-15", **parameters}).encode()
        status, _, data = forward(self.aws.moto_port, "POST", "/", headers, body)
        assert status == 200, data
        return dict(re.findall(r"<(\w+)>([^<]+)</", data.decode()))

    def launch(self, ring: str = "prod") -> tuple[str, str]:
        """Launch an instance with the given `ring` tag, and return its ID and address."""
        self.count += 1
        address = f"127.0.1.{10 + self.count}"
        tag = {"ResourceType": "instance", "Tag.1.Key": "ring", "Tag.1.Value": ring}
        response = self._call_ec2(
            "RunInstances",
            ImageId="ami-12c6146b",
            MinCount=1,
            MaxCount=1,
            SubnetId=self.subnet,
            PrivateIpAddress=address,
            **{f"TagSpecification.1.{name}": value for name, value in tag.items()},
        )
        return response["instanceId"], address

    def terminate(self, instance: str) -> None:
        self._call_ec2("TerminateInstances", **{"InstanceId.1": instance})

    def stop(self, instance: str) -> None:
        self._call_ec2("StopInstances", **{"InstanceId.1": instance})

    @contextmanager
    def host(
        self, instance: str, address: str, *extra_options: str, ring: str = "prod"
    ) -> Iterator[RealSupervisor]:
        """Run a supervisor on the instance."""
        metadata, root = self.metadata[instance], Root(self.path / instance)
        metadata.set_instance(instance, address=address)
        KeyCache(root.keys).store(KEY)
        source = f"--join=ec2:tag:ring={ring},port={self.port}"
        options = (
            f"--listen-gossip={address}:{self.port}",
            "--no-mdns",
            "--http-disable",
            "--network=local",
            source,
            *extra_options,
        )
        env = {
            "AWS_EC2_METADATA_SERVICE_ENDPOINT": metadata.url,
            "AWS_EC2_METADATA_DISABLED": "false",
        }
        with (
            serving(metadata.server),
            run_supervisor(root, *options, env=env, stead=self.stead) as host,
        ):
            yield host

    def start(
        self, instance: str, address: str, *extra_options: str, ring: str = "prod"
    ) -> RealSupervisor:
        return self.stack.enter_context(self.host(instance, address, *extra_options, ring=ring))


def crash(host: RealSupervisor) -> None:
    """Kill the supervisor and its services, as if the instance were terminated without notice."""
    pids = [
        host.send_command("sup status")["pid"],
        *(row["pid"] for row in host.send_command("status") if row["pid"]),
    ]
    host.process.kill()  # Kill the parent process first, or it would restart the supervisor.
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
