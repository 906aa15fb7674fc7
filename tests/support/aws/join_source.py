"""Helpers for testing peer discovery through the EC2 API (`--join ec2:...`)."""

from __future__ import annotations

import asyncio
import random

from steadlib.clouds.aws.client import Aws
from supervisor.features.clouds.aws.join.source import create_ec2_sources
from supervisor.ring.sources import NoRing


async def launch(connection, count=1, region="eu-west-1", **tags):
    """Launch tagged instances and return their private addresses by instance ID."""
    from steadlib.clouds.aws.client import CallTarget

    tag_specifications = [
        {
            "ResourceType": "instance",
            "Tags": [{"Key": key, "Value": value} for key, value in tags.items()],
        }
    ]
    response = await connection.call(
        "ec2",
        "RunInstances",
        at=CallTarget(region=region),
        ImageId="ami-12c6146b",
        MinCount=count,
        MaxCount=count,
        TagSpecifications=tag_specifications,
    )
    return {
        instance["InstanceId"]: instance["PrivateIpAddress"] for instance in response["Instances"]
    }


def run(scenario):
    """Run `scenario(connection, create_sources)` and return its result and the logged messages."""

    async def main():
        connection, messages = Aws(), []

        def create_sources(text):
            return create_ec2_sources(
                text,
                messages.append,
                connection,
                coordinator=NoRing(),
                random_source=random.Random(1),
            )

        try:
            return await scenario(connection, create_sources), messages
        finally:
            await connection.close()

    return asyncio.run(main())
