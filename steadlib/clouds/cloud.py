"""The interface through which depots and their clients use a cloud provider.

A client can log in to a depot with a *proof*, which is a signed request that shows the client's
cloud role. Each provider's subpackage has a `cloud.py` whose `open_cloud(environ, signs=…)` returns
a `DepotCloud`. A subpackage is imported only when an option refers to its provider.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from msgspec import Struct

from steadlib.clouds.registry import Feature, find_cloud, load_cloud


class Caller(Struct, frozen=True, kw_only=True):
    """The identity that signed a proof. `role` and `session` are empty for an IAM user."""

    account: str
    arn: str
    region: str
    role: str = ""
    # The instance ID for an instance's own credentials. Otherwise, the name chosen by the caller of
    # sts:AssumeRole.
    session: str = ""


class DepotCloud(Protocol):
    """A process's client for one cloud provider. Its methods raise only SteadError."""

    async def sign(self, binding: bytes) -> dict[str, str]:
        """Return a proof of this host's role.

        The signature covers `binding`, so the proof verifies only with the same bytes.
        """
        ...

    async def verify(self, proof: Mapping[str, object], binding: bytes) -> Caller:
        """Verify a proof, and return the identity that signed it."""
        ...

    async def read_secret(self, source: str, name: str) -> bytes: ...

    def instance_credentials(self) -> str:
        """Return the URL from which an instance gets its object store credentials."""
        ...

    async def close(self) -> None: ...


def open_cloud(
    feature: Feature, prefix: str, environ: Mapping[str, str], *, signs: bool = True
) -> DepotCloud:
    """Return a client for the provider that handles the prefix `prefix`.

    If `signs` is false, the client needs no credentials and supports only `verify`.
    """
    cloud = find_cloud(feature, prefix)
    assert cloud, f"{prefix} was not checked"
    client: DepotCloud = load_cloud("steadlib", cloud, "cloud").open_cloud(environ, signs=signs)
    return client
