"""Fixtures that provide a fake AWS API and instance metadata service on loopback."""

from tests.support.aws.fixtures import aws, aws_proxy, imds

__all__ = ["aws", "aws_proxy", "imds"]
