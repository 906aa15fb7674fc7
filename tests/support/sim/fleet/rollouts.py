"""Helpers that observe the rollout of the service `web` on a simulated fleet."""

from __future__ import annotations

from supervisor.model.spec.spec import ServiceGroup

GROUP = ServiceGroup("web", "default")


def get_rollout(fleet):
    """Return the latest rollout that the first host knows, or None."""
    return fleet.hosts[0].internals.rollouts.get_rollout(GROUP)


def finish_rollout(fleet):
    """Wait until the rollout has finished, and return it."""
    fleet.until("the rollout ends", lambda: get_rollout(fleet) and not get_rollout(fleet).open)
    return get_rollout(fleet)
