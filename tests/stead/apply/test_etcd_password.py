"""A fleet's etcd gets a password, but never locks out the clients that it has unasked."""

from unittest.mock import patch

import pytest

from stead.files.fleet_file import parse_fleet_file
from stead.plan.implied.inputs import Inputs
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from tests.support.fleet_planning import complete_or_refuse

KEY = "etcd.default:root_password"


def list_secrets(*, is_running=False, stored=None, **tables):
    document = {
        "fleet": {"name": "shop", "backup-at": "never"},
        "hosts": {"h1": ["db"]},
        "service": {"etcd": {"plan": "etcd", "roles": ["db"]}},
    }
    file, state = parse_fleet_file(document | tables, "-"), RingState.build_empty("")
    with (
        patch.object(Inputs, "is_running", return_value=is_running),
        patch.object(Inputs, "read_stored", return_value=stored),
    ):
        fleet = complete_or_refuse(file, state, {})
    return {name: [str(key) for key in entry.keys] for name, entry in fleet.secrets.items()}


def test_a_new_cluster_gets_a_password_and_keeps_it():
    assert list_secrets() == {"etcd_root": [KEY]}
    assert list_secrets(is_running=True, stored={"secret": "ring:x"}) == {"etcd_root": [KEY]}


def test_the_password_of_the_file_is_not_replaced():
    assert list_secrets(secret={"own": {"keys": [KEY]}}) == {"own": [KEY]}


def test_a_cluster_that_runs_without_a_password_needs_a_line():
    with pytest.raises(ConflictError) as refusal:
        list_secrets(is_running=True)
    assert [missing["line"] for missing in refusal.value.data["lines"]] == ['root_password = ""']
    assert list_secrets(is_running=True, config={"etcd.default": {"root_password": ""}}) == {}
