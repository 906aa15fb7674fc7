"""Fixtures that provide a fake AWS API (`aws`) and instance metadata service (`imds`)."""

from __future__ import annotations

from tests.support.aws.fixtures import aws, aws_proxy, imds

__all__ = ["aws", "aws_proxy", "imds"]  # Fixtures.
