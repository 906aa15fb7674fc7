"""Tests for choosing the URL of the catalog (the depot's database) and protecting its password."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot.server.storage import locations
from depot.server.storage.locations import CATALOG_VARIABLE, StorageLocations
from steadlib.errors import UsageError
from tests.support.errors import raises_error


def test_option_overrides_environment_which_overrides_saved_location(tmp_path: Path) -> None:
    """The location is saved so that admin commands need only the data directory."""
    assert locations.choose_locations(tmp_path, environ={}) == StorageLocations()
    locations.save_locations(tmp_path, StorageLocations("postgresql://stead:secret@db/one"))
    assert locations.choose_locations(tmp_path, environ={}) == StorageLocations(
        "postgresql://stead@db/one"
    )
    environment = {CATALOG_VARIABLE: "postgresql://stead:secret@db/two"}
    assert locations.choose_locations(tmp_path, environment) == StorageLocations(
        "postgresql://stead:secret@db/two"
    )
    assert locations.choose_locations(
        tmp_path, environment, catalog="postgresql://db/three"
    ) == StorageLocations("postgresql://db/three")


@pytest.mark.parametrize(
    ("url", "public"),
    [
        ("postgresql://stead@db/depot", "postgresql://stead@db/depot"),
        (
            "postgresql://db:5432/depot?sslmode=require",
            "postgresql://db:5432/depot?sslmode=require",
        ),
        ("postgresql:///depot?host=%2Frun", "postgresql:///depot?host=%2Frun"),
        ("postgresql://stead:secret@db:5432,db2/depot", "postgresql://stead@db:5432,db2/depot"),
        ("postgresql://stead:sec/ret:@@db/depot", "postgresql://stead@db/depot"),
        (
            "postgresql://stead:secret?#@db/depot?sslmode=require",
            "postgresql://stead@db/depot?sslmode=require",
        ),
        ("postgresql://db/depot?password=secret", "postgresql://db/depot"),
        (
            "postgresql://db/depot?user=a&password=secret&sslmode=require",
            "postgresql://db/depot?user=a&sslmode=require",
        ),
        (
            "postgresql://db/depot?sslmode=require&sslpassword=secret",
            "postgresql://db/depot?sslmode=require",
        ),
    ],
)
def test_password_is_never_saved_or_accepted_on_the_command_line(
    tmp_path: Path, url: str, public: str
) -> None:
    """Every user can read the command line of a process."""
    assert locations.strip_passwords(url) == public
    locations.save_locations(tmp_path, StorageLocations(url))
    assert "secret" not in (tmp_path / locations.LOCATIONS_FILE).read_text()
    if url != public:
        with raises_error("usage", thing="--catalog") as caught:
            locations.choose_locations(tmp_path, environ={}, catalog=url)
        # Neither the message nor the suggested next step may show the password.
        assert "secret" not in f"{caught.value} {caught.value.next}"


def test_unsupported_database_is_rejected_without_showing_its_url(tmp_path: Path) -> None:
    """The message may be logged."""
    with pytest.raises(UsageError) as caught:
        locations.choose_locations(tmp_path, {CATALOG_VARIABLE: "mysql://stead:secret@db/depot"})
    assert "secret" not in f"{caught.value} {caught.value.next}"


def test_remote_catalog_is_rejected_if_a_local_one_exists(tmp_path: Path) -> None:
    """A variable that was set by accident would make a depot look empty."""
    (tmp_path / locations.CATALOG_FILE).touch()
    locations.check_no_hidden_data(tmp_path, StorageLocations())
    with raises_error("conflict", reason="local_catalog"):
        locations.check_no_hidden_data(tmp_path, StorageLocations("postgresql://db/depot"))


def test_corrupt_locations_file_is_reported(tmp_path: Path) -> None:
    (tmp_path / locations.LOCATIONS_FILE).write_text("[]")
    with raises_error("storage", thing=f"{tmp_path}/storage.json"):
        locations.load_locations(tmp_path)
