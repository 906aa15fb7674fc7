"""Fixtures that provide a fake AWS API and instance metadata service on loopback."""

from tests.support.aws.fixtures import aws, front, imds

__all__ = ["aws", "front", "imds"]
