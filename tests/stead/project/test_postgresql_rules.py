"""Tests of the `postgresql-version` and `postgresql-extensions` settings in stead.toml."""

import pytest

from hart.runtime.postgresql_variant import parse_plan_name
from stead.files.project_file import parse
from stead.project.postgresql_rules import choose_target
from steadlib.errors import ConflictError, FormatError


def choose_variant(setting, current):
    """Return the server variant to deploy, given a setting and the current VERSION+EXTENSIONS."""
    project = parse(f'name = "shop"\n{setting}\n[environments.staging]', "staging")
    return choose_target(project, parse_plan_name(f"postgresql@{current}")).plan_name


@pytest.mark.parametrize(
    ("setting", "current", "expected"),
    [
        ("", "15", "15"),
        ('postgresql-extensions = ["pgvector"]', "16+postgis", "16+postgis+vector"),
        ("postgresql-version = 18", "16+vector", "18+vector"),
        ('postgresql-version = "17"', "18", "17"),
    ],
)
def test_version_and_extensions_are_kept_unless_configured(setting, current, expected):
    assert choose_variant(setting, current) == f"postgresql@{expected}"


@pytest.mark.parametrize(
    ("setting", "error"),
    [
        ("postgresql-version = 16", ConflictError),  # It cannot load the data of version 18.
        ("postgresql-version = 12", FormatError),
        ("postgresql-version = 17.2", FormatError),
        ('postgresql-extensions = ["timescaledb"]', FormatError),
    ],
)
def test_unsupported_version_or_extension_is_rejected(setting, error):
    with pytest.raises(error):
        choose_variant(setting, "18")
