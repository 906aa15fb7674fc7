"""A trial run's missing variables are not reported if the deployment sets them."""

from dataclasses import replace
from unittest.mock import MagicMock

import pytest

from builder.detect.application import TrialResult
from builder.detect.trial_run.first_build import warn_about_failure
from tests.support.builder.workshop import Workshop


def count_warnings(tmp_path, variable, **options):
    session = MagicMock(options=replace(Workshop(tmp_path).options, **options))
    warn_about_failure(session, TrialResult(needs=(variable,), problem="exits"))
    return session.reporter.warning.call_count


@pytest.mark.parametrize(("keys", "count"), [((), 1), (("env.UI_URL",), 0), (("ui_url",), 0)])
def test_only_a_variable_that_nothing_sets_is_reported(tmp_path, keys, count):
    assert count_warnings(tmp_path, "UI_URL", provided_keys=keys) == count


@pytest.mark.parametrize(
    ("variable", "is_deployment", "count"),
    [("SECRET_KEY", True, 0), ("SECRET_KEY", False, 1), ("STRIPE_SECRET_KEY", True, 1)],
)
def test_a_secret_that_a_deployment_generates_is_not_reported(
    tmp_path, variable, is_deployment, count
):
    assert count_warnings(tmp_path, variable, generates_secrets=is_deployment) == count
