"""Fixtures for fake AWS APIs (`aws`, `front`) and instance metadata (`imds`) on loopback."""

from tests.support.aws.fixtures import aws, aws_proxy, imds

__all__ = ["aws", "aws_proxy", "imds"]
