"""Fixtures that provide a fake AWS on loopback."""

from tests.support.aws.fixtures import aws, front

__all__ = ["aws", "front"]
