"""The line that keeps a Redis of Stead 0.5.0 as it is must be valid for that release."""

import json
from types import SimpleNamespace

import pytest

from hart.ident import Ident
from supervisor.model.template_rendering.package_schema import load_schema

SCHEMA = json.dumps({"type": "object", "properties": {"save": {"type": "string"}}})


@pytest.mark.parametrize(
    ("name", "is_durable", "is_valid"),
    [("redis", False, True), ("redis", True, False), ("shop", False, False)],
)
def test_a_redis_without_the_setting_accepts_only_false(name, is_durable, is_valid):
    schema = load_schema(SimpleNamespace(ident=Ident("shop", name), schema=SCHEMA))
    assert (not schema.check({"durable": is_durable})) == is_valid
