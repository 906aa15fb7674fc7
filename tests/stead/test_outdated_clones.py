"""A clone is outdated if it lacks a colleague's uncommitted edit."""

import pytest

from stead.clones import is_outdated_clone
from supervisor.fleet.core.project_record import Deployment


@pytest.mark.parametrize(
    ("checkout", "relation", "is_outdated"),
    [
        ({"by": "bob", "commit": "a"}, "included", True),
        ({"by": "bob", "commit": "a", "dirty": True}, "included", False),
        ({"by": "ann", "commit": "a"}, "included", False),
        ({"by": "bob", "commit": "b"}, "included", False),
        ({"by": "bob", "commit": "c"}, "unknown", True),
    ],
)
def test_a_clone_is_outdated_if_it_lacks_a_colleagues_settings(checkout, relation, is_outdated):
    """Ann deployed the settings from commit a with uncommitted edits (`dirty`).

    A colleague's clean checkout of the same commit cannot have those edits. `relation` says whether
    commit a is an ancestor of the checkout ("included") or missing from the clone ("unknown").
    """
    source = Deployment(release="", by="ann", commit="a", dirty=True)
    assert is_outdated_clone(Deployment(release="", **checkout), source, relation) is (is_outdated)
