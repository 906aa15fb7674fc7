"""A trial run's missing variables are not reported if the deployment sets them."""

from unittest.mock import MagicMock

import pytest

from builder.detect.application import TrialResult
from builder.detect.trial_run.first_build import warn_about_failure


@pytest.mark.parametrize(("keys", "count"), [((), 1), (("env.UI_URL",), 0), (("ui_url",), 0)])
def test_only_a_variable_that_nothing_sets_is_reported(keys, count):
    session = MagicMock()
    session.options.provided_keys = keys
    warn_about_failure(session, TrialResult(needs=("UI_URL",), problem="exits"))
    assert session.reporter.warning.call_count == count
