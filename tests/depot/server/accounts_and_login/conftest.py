"""Fixtures that provide a fake AWS on loopback."""

from tests.support.aws.fixtures import aws, aws_proxy

__all__ = ["aws", "aws_proxy"]
