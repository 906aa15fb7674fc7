"""`aws` is AWS on loopback for this process and those that it starts, `imds` the metadata service
of one instance.
"""

from __future__ import annotations

from tests.support.aws.fixtures import aws, front, imds

__all__ = ["aws", "front", "imds"]  # Fixtures.
