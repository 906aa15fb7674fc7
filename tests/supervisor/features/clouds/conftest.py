"""A fixture that registers `shelf`, a fake cloud provider backed by a directory.

It is added as docs/internals/architecture.md describes: with a package and an entry in `CLOUDS`.
"""

import re
from pathlib import Path

import pytest

import supervisor.features.clouds
from hart.config.secret_reference import FORMS
from steadlib.clouds.registry import CLOUDS, Feature

FAKE_PROVIDERS_DIR = Path(__file__).with_name("fake_providers")
SHELF_FEATURES = {
    Feature.ALARMS: ("shelf-alarm",),
    Feature.BALANCERS: ("shelf-balancer",),
    Feature.DISCOVERY: ("shelf",),
    # Some options are named after AWS products. The fake provider takes them over.
    Feature.EVENTS: ("eventbridge",),
    Feature.IDENTITY: ("shelf-id",),
    Feature.LIFECYCLE: ("auto-scaling",),
    Feature.LOGS: ("cloudwatch",),
    Feature.SECRETS: ("shelf-secret",),
}


@pytest.fixture
def shelf(tmp_path, monkeypatch):
    """Register the fake provider and return its state directory."""
    monkeypatch.setattr(
        supervisor.features.clouds,
        "__path__",
        [*supervisor.features.clouds.__path__, str(FAKE_PROVIDERS_DIR)],
    )
    other_clouds = {
        cloud: {
            feature: names for feature, names in row.items() if SHELF_FEATURES.get(feature) != names
        }
        for cloud, row in CLOUDS.items()
    }
    for cloud, row in (other_clouds | {"shelf": SHELF_FEATURES}).items():
        monkeypatch.setitem(CLOUDS, cloud, row)
    monkeypatch.setitem(FORMS, "shelf-secret", re.compile("[a-z]+"))
    monkeypatch.setenv("SHELF", str(tmp_path / "shelf"))
    (tmp_path / "shelf").mkdir()
    return tmp_path / "shelf"
