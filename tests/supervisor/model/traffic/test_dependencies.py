"""The events in other groups that explain a service's errors."""

from unittest.mock import MagicMock

from supervisor.model.traffic.dependencies import Dependencies


def test_a_change_of_a_bound_groups_leader_counts_as_an_outage():
    spec = MagicMock(binds=[MagicMock(group="db.default")])
    census, dependencies, outages = MagicMock(), Dependencies(), []
    census.serving_members = lambda group: [MagicMock()] if group == "db.default" else []
    leases = [("h1", 1), ("h1", 1), None, None, ("h2", 2), ("h2", 2), ("h1", 3)]
    for now, lease in enumerate(leases):
        census.leaders = {"db.default": lease} if lease else {}
        dependencies.update(census, spec, MagicMock(), now)
        outages.append(dependencies.is_down)
    assert outages == [False, False, True, True, True, False, True]
