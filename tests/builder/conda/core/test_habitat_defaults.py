"""The table of differences between `core` packages and their replacements."""

import re
from pathlib import Path

from builder.conda.core.habitat_defaults import DEFAULTS, iter_server_warnings, select_file_changes
from builder.conda.core.habitat_names import EQUIVALENTS, READY_MADE_PLANS, SCAFFOLDING_TOOLS
from builder.conda.core.habitat_series import REFRESH_CHANNELS, UNPINNED_SERIES
from builder.conda.habitat_layout import hash_file_changes

PLANS = Path(__file__).parents[4] / "plans"


def test_every_entry_belongs_to_a_package_that_has_a_replacement():
    for pattern in DEFAULTS:
        assert any(re.fullmatch(pattern, name) for name in (*EQUIVALENTS, *SCAFFOLDING_TOOLS))


def test_each_set_of_file_changes_has_one_digest():
    def digest(*names):
        return hash_file_changes(select_file_changes(names))

    assert digest("go", "zlib") == ""
    assert digest("ruby", "nginx") == digest("nginx", "bundler", "ruby3_4") != digest("nginx")


def test_a_server_without_defaults_is_reported_only_if_the_service_runs_it():
    assert len(list(iter_server_warnings(["php"], "exec php-fpm -F"))) == 1
    assert list(iter_server_warnings(["php", "nginx"], "nginx; exec php worker.php")) == []


def test_ready_made_plans_exist():
    assert all((PLANS / name / "plan.toml").is_file() for name in READY_MADE_PLANS)


def test_every_series_belongs_to_a_package_that_has_a_replacement():
    for table in (*REFRESH_CHANNELS.values(), UNPINNED_SERIES):
        assert table.keys() <= EQUIVALENTS.keys()
