"""AWS on loopback, as for the supervisor."""

from tests.support.aws.fixtures import aws, front

__all__ = ["aws", "front"]
