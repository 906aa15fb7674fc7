"""DESCRIBE ME."""

from __future__ import annotations

import asyncio
import random

from steadlib.clouds.aws.client import Aws
from supervisor.clouds.aws.join.source import create_ec2_sources
from supervisor.ring.sources import NoRing


async def launch(connection, count=1, region="eu-west-1", **tags):
    """Instances with these tags; their ids and private addresses."""
    from steadlib.clouds.aws.client import CallTarget

    tagged = [
        {
            "ResourceType": "instance",
            "Tags": [{"Key": key, "Value": value} for key, value in tags.items()],
        }
    ]
    made = await connection.call(
        "ec2",
        "RunInstances",
        at=CallTarget(region=region),
        ImageId="ami-12c6146b",
        MinCount=count,
        MaxCount=count,
        TagSpecifications=tagged,
    )
    return {each["InstanceId"]: each["PrivateIpAddress"] for each in made["Instances"]}


def run(work):
    async def main():
        connection, said = Aws(), []

        def sources(text):
            return create_ec2_sources(
                text, said.append, connection, coordinator=NoRing(), random_source=random.Random(1)
            )

        try:
            return await work(connection, sources), said
        finally:
            await connection.close()

    return asyncio.run(main())
