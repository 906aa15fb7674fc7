"""Instances of moto whose private addresses are on loopback, and a supervisor on each."""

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
from tests.support.aws.fake_aws import Front, MetadataService, forward, serving
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import STEAD, Supervised, supervised

KEY = generate_ring_key("prod", "20260101000000")


class Instances:
    """`metadata`: the service of each instance. `stead`: the command, as for `supervised`."""

    def __init__(
        self, aws: Front, path: Path, stack: ExitStack, *, stead: Sequence[str] = STEAD
    ) -> None:
        self.aws, self.path, self.stack, self.stead = aws, path, stack, stead
        self.port, self.count = free_port(), 0
        self.metadata = defaultdict[str, MetadataService](MetadataService)
        vpc = self._ask("CreateVpc", CidrBlock="127.0.0.0/16")["vpcId"]
        self.subnet = self._ask("CreateSubnet", VpcId=vpc, CidrBlock="127.0.1.0/24")["subnetId"]

    def _ask(self, action: str, **parameters: Any) -> dict[str, str]:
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
        """An instance with this tag; its id and address."""
        self.count += 1
        address = f"127.0.1.{10 + self.count}"
        tag = {"ResourceType": "instance", "Tag.1.Key": "ring", "Tag.1.Value": ring}
        made = self._ask(
            "RunInstances",
            ImageId="ami-12c6146b",
            MinCount=1,
            MaxCount=1,
            SubnetId=self.subnet,
            PrivateIpAddress=address,
            **{f"TagSpecification.1.{name}": value for name, value in tag.items()},
        )
        return made["instanceId"], address

    def terminate(self, instance: str) -> None:
        self._ask("TerminateInstances", **{"InstanceId.1": instance})

    def stop(self, instance: str) -> None:
        self._ask("StopInstances", **{"InstanceId.1": instance})

    @contextmanager
    def host(
        self, instance: str, address: str, *more: str, ring: str = "prod"
    ) -> Iterator[Supervised]:
        """The supervisor on this instance."""
        metadata, root = self.metadata[instance], Root(self.path / instance)
        metadata.be(instance, address=address)
        KeyCache(root.keys).store(KEY)
        source = f"--join=ec2:tag:ring={ring},port={self.port}"
        options = (
            f"--listen-gossip={address}:{self.port}",
            "--no-mdns",
            "--http-disable",
            "--network=local",
            source,
            *more,
        )
        env = {
            "AWS_EC2_METADATA_SERVICE_ENDPOINT": metadata.url,
            "AWS_EC2_METADATA_DISABLED": "false",
        }
        with (
            serving(metadata.server),
            supervised(root, *options, env=env, stead=self.stead) as host,
        ):
            yield host

    def start(self, instance: str, address: str, *more: str, ring: str = "prod") -> Supervised:
        return self.stack.enter_context(self.host(instance, address, *more, ring=ring))


def crash(host: Supervised) -> None:
    """As an instance that is terminated without notice."""
    pids = [
        host.ask("sup status")["pid"],
        *(row["pid"] for row in host.ask("status") if row["pid"]),
    ]
    host.process.kill()  # the holder: it would start the next supervisor
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
