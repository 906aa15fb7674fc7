"""Types that describe how build steps are isolated."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Isolation:
    """A record of how the steps were isolated, for use in the build's provenance.

    `sandbox` names the sandboxing program. If it is empty, no sandbox was used and `reason`
    explains why. `network` records whether the steps had network access.
    """

    sandbox: str
    network: bool
    reason: str = ""


class NetworkNeededError(Exception):
    """A step tried to use the network, and the plan does not declare whether it may."""


def request_network() -> None:
    """Abort the build so that it can be restarted with network access."""
    raise NetworkNeededError
