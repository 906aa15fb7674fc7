"""Fixtures for fake AWS APIs (`aws`, `front`) and instance metadata (`imds`) on loopback."""

from tests.support.aws.fixtures import aws, front, imds

__all__ = ["aws", "front", "imds"]
