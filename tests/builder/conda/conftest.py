"""Fixtures: a local conda channel (`mirror`) and a build environment that uses it (`workshop`)."""

import pytest

from tests.support.builder.conda_mirror import PLACEHOLDER, Mirror


@pytest.fixture
def mirror():
    with Mirror() as mirror:
        mirror.add("base", "1.0", files={"lib/base.bin": f"\0{PLACEHOLDER}/share\0end"})
        mirror.add("tool", "1.0", depends=["base"])
        yield mirror


@pytest.fixture
def workshop(mirror, tmp_path):
    return mirror.create_workshop(tmp_path)
