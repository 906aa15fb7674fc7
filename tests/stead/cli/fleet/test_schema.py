"""The JSON Schema of the fleet file agrees with the parser."""

import tomllib

import pytest

from stead.cli.fleet.schema import UNSETTABLE_KEYS, build_schema
from stead.files.aws_roles import AWS_KEYS
from stead.files.fleet_file import FLEET_KEYS, PLACEMENT_KEYS, TABLES
from supervisor.model.spec.spec import SPEC_KEYS
from supervisor.model.spec.update_policy import POLICY_KEYS
from tests.support.paths import PROJECT

EXAMPLE = (PROJECT / "examples/three-tier/fleet.toml").read_text()
MANUAL = (PROJECT / "docs/reference/fleet-file.md").read_text()


def list_errors(text):
    """Return the path of each value that an independent validator rejects."""
    validator = pytest.importorskip("jsonschema").Draft7Validator
    errors = validator(build_schema()).iter_errors(tomllib.loads(text))
    return [".".join(error.path) for error in errors]


def test_the_schema_is_valid_and_accepts_the_examples():
    pytest.importorskip("jsonschema").Draft7Validator.check_schema(build_schema())
    assert list_errors(EXAMPLE) == []
    assert list_errors(MANUAL.split("```toml\n")[1].split("```")[0]) == []


@pytest.mark.parametrize(
    ("text", "path"),
    [
        ('service.api.rols = ["web"]', "service.api"),
        ('service.api.topology = "lead"', "service.api.topology"),
        ("environments.test.service.api.plan = 1", "environments.test.service.api.plan"),
        ('hosts.h1 = "web"', "hosts.h1"),
    ],
)
def test_the_schema_rejects_a_mistake(text, path):
    assert list_errors(text) == [path]


def test_the_schema_has_exactly_the_keys_of_the_parser():
    schema = build_schema()
    top, service = schema["properties"], schema["definitions"]["service"]["properties"]
    role = top["role"]["additionalProperties"]["properties"]
    assert top.keys() == {*TABLES, "environments"}
    assert top["environments"]["additionalProperties"]["properties"].keys() == set(TABLES)
    assert top["fleet"]["properties"].keys() == set(FLEET_KEYS)
    assert role["aws"]["properties"].keys() == set(AWS_KEYS)
    assert service.keys() == {*SPEC_KEYS, *PLACEMENT_KEYS} - set(UNSETTABLE_KEYS)
    assert service["update"]["properties"].keys() == set(POLICY_KEYS)
