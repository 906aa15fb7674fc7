"""DESCRIBE ME."""

from __future__ import annotations

from supervisor.model.spec.spec import ServiceGroup

GROUP = ServiceGroup("web", "default")


def get_rollout(fleet):
    return fleet.hosts[0].inside.rollouts.get_rollout(GROUP)


def finish_rollout(fleet):
    fleet.until("the rollout ends", lambda: get_rollout(fleet) and not get_rollout(fleet).open)
    return get_rollout(fleet)
