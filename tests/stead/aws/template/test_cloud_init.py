"""Validation of the generated user data against cloud-init's schema.

The schema comes from Debian's package. The package is only unpacked, because an installed
cloud-init would reconfigure this machine at the next boot.
"""

import json
import shutil
from pathlib import Path

import pytest
import yaml
from jsonschema import Draft4Validator

from stead.aws.template.depot_user_data import render_depot_user_data
from stead.aws.template.user_data import render_host_user_data
from tests.support.aws.fleets import FLEETS
from tests.support.debian import extract_package

pytestmark = [
    pytest.mark.network,
    pytest.mark.slow,
    pytest.mark.skipif(
        not shutil.which("apt-get"), reason="the schema comes from a Debian package"
    ),
]
SCHEMA = "usr/lib/python3/dist-packages/cloudinit/config/schemas/schema-cloud-config-v1.json"


@pytest.fixture(scope="module")
def schema(tmp_path_factory):
    folder = extract_package(tmp_path_factory.mktemp("apt"), "cloud-init")
    return Draft4Validator(json.loads(Path(folder, SCHEMA).read_text()))


def list_errors(schema, text):
    assert text.startswith("#cloud-config\n")
    return [error.message for error in schema.iter_errors(yaml.safe_load(text))]


def test_user_data_is_valid(schema):
    """The last assertion introduces a typo to prove that the schema detects errors."""
    texts = [
        text
        for fleet in FLEETS.values()
        for text in (render_host_user_data(fleet), render_depot_user_data(fleet))
    ]
    assert [list_errors(schema, text) for text in texts] == [[]] * len(texts)
    assert list_errors(schema, texts[0].replace("permissions:", "permission:"))
