"""Tests for the refusal of versions of Stead that are too old."""

import pytest

from steadlib.version import VERSION
from steadlib.version_check import require_supported_version
from tests.support.errors import raises_error


@pytest.mark.parametrize("version", ["0.1.0", "0.4.0", "0.4.12", "0.4"])
def test_a_version_before_the_oldest_is_refused(version):
    with raises_error("version_too_old"):
        require_supported_version("host web1", version)


@pytest.mark.parametrize("version", ["0.5.0", VERSION, "0.10.0", "1.0.0rc1", "", "0", "unknown"])
def test_a_supported_or_unknown_version_is_accepted(version):
    assert require_supported_version("host web1", version) is None
