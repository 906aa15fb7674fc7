"""Tests that the depot (the package registry) works with a cloud provider other than AWS.

All access must go through the interface in steadlib/clouds/cloud.py.
"""

import asyncio
from pathlib import Path

import pytest

import steadlib.clouds
from depot.server.accounts_and_login.role_sign_in import RoleVerifier
from depot.server.storage.database_password import DatabasePassword
from depot.server.storage.objects import build_store_options
from steadlib.clouds.cloud import open_cloud
from steadlib.clouds.registry import CLOUDS, Feature
from steadlib.errors import DeniedError

FAKE_PROVIDERS_DIR = Path(__file__).with_name("fake_providers")


@pytest.fixture(autouse=True)
def shelf(tmp_path, monkeypatch):
    """Replace AWS with the fake "shelf" provider, and return that provider's directory.

    The fake reuses AWS's option values, such as `aws-sm`, because the depot accepts no others.
    """
    monkeypatch.setattr(
        steadlib.clouds, "__path__", [*steadlib.clouds.__path__, str(FAKE_PROVIDERS_DIR)]
    )
    monkeypatch.setitem(CLOUDS, "shelf", CLOUDS["aws"])
    monkeypatch.delitem(CLOUDS, "aws")
    monkeypatch.setenv("SHELF", str(tmp_path))
    return tmp_path


def test_database_password_is_read_from_the_provider(shelf):
    (shelf / "secrets").mkdir()
    (shelf / "secrets" / "catalog").write_text('{"password": "Geheim1"}')
    # `dict` stands in for the driver's connect function, and returns the arguments it receives.
    assert DatabasePassword("aws-sm:catalog").connect(dict, {"user": "depot"}) == {
        "user": "depot",
        "password": "Geheim1",
    }


def test_host_identity_is_verified_by_the_provider(shelf):
    """The fake provider calls every host "one". A proof is valid only for the value it signed."""
    host = open_cloud(Feature.IDENTITY, "aws-sts", {"SHELF": str(shelf)})
    proof = asyncio.run(host.sign(b"this depot"))
    assert asyncio.run(RoleVerifier().identify_caller(proof, b"this depot")).arn == "one"
    with pytest.raises(DeniedError, match="something else"):
        asyncio.run(RoleVerifier().identify_caller(proof, b"another depot"))


def test_an_object_store_gets_its_credentials_from_the_cloud(shelf):
    options = build_store_options(
        "s3://packages?region=here&credentials=instance", {"SHELF": str(shelf)}
    )
    assert options["metadata_endpoint"] == str(shelf)
