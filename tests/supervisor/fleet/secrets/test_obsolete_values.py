"""Test which values of a fleet's secrets are deleted."""

import pytest

from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.planning_messages import SecretFacts
from supervisor.fleet.secrets.obsolete_values import list_obsolete
from supervisor.model.secrets.versions import name_version

GROUP = "web.default"


def find_obsolete(declared, *, used=(), stamps=None):
    """Return the obsolete ones among the versions 0 to 11, whose stamps rise with them."""
    secrets = {
        name_version("key", version): SecretFacts(
            readers=[],
            admitted=[],
            stamp=(stamps or {}).get(version, version),
            is_used=version in used,
        )
        for version in range(12)
    }
    versions = {} if declared is None else {f"{GROUP}:key": declared}
    return list_obsolete(Declaration(secret_versions=versions), GROUP, secrets)


def test_the_last_three_earlier_values_and_all_later_ones_stay():
    assert find_obsolete(5) == ["key", "key.v1"]


def test_a_value_that_a_configuration_refers_to_stays():
    assert find_obsolete(5, used=[0]) == ["key.v1"]


def test_a_value_that_has_just_been_set_by_hand_stays():
    assert find_obsolete(5, stamps={0: 20}) == ["key.v1"]


@pytest.mark.parametrize("declared", [None, 12], ids=["not the fleet's", "not received yet"])
def test_nothing_is_deleted_without_the_declared_value(declared):
    assert find_obsolete(declared) == []
