"""Why a configuration cannot be used is told to everybody, so its values are not."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from steadlib.errors import ConfigError, TemplateError
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.template_rendering.core.binds import resolve_binds
from supervisor.model.template_rendering.release import merge_and_validate_config, prepare_release
from supervisor.model.template_rendering.rendering import render_release
from supervisor.model.template_rendering.secret_values import list_quoted_forms
from tests.support.gateway.fake_host import FakeHost, fake_host
from tests.support.supervisor.real_supervisor import lay_package

pytestmark = pytest.mark.asyncio
WEB = "t/web/1.0/20260101000000"
OPEN = {
    "additionalProperties": {"type": "string", "maxLength": 9},
    "properties": {"python": {"type": "string"}},
}
LONG = (
    'planted in a long text with "quotes" and an ending that nobody shows, as certificates have it'
)


def rendered(found: FakeHost, values: str, **files: str) -> None:
    """Render the files of a package with these values."""
    lay_package(found.root, WEB, files={"default.toml": values, **files})
    spec = ServiceSpec.parse('ident = "t/web"\n', thing="spec")
    prepared = prepare_release(found.host, spec, found.installed_packages.get(spec.ident))
    merge_and_validate_config(found.host, spec, prepared, None)
    binds, _ = resolve_binds(
        spec, prepared.package.metadata, found.census, {}, is_waiting_to_start=True
    )
    render_release(
        found.host,
        spec,
        prepared,
        document=None,
        census=found.census,
        binds=binds,
        secrets=found.secrets.values,
    )


@pytest.mark.parametrize("value", ["planted-value", LONG])
async def test_a_value_that_the_schema_does_not_name_is_named_by_its_key(
    tmp_path: Path, value: str
) -> None:
    async with fake_host(tmp_path) as found:
        with (
            pytest.raises(ConfigError) as caught,
            found.journal.redactor.restore_in_errors(privileged=False),
        ):
            rendered(
                found, f"note = {json.dumps(value)}\n", **{"config.schema.json": json.dumps(OPEN)}
            )
        assert "planted" not in str(caught.value)
        assert "{{cfg.note}}" in caught.value.cause
        assert "is longer than 9 characters" in caught.value.cause
        with pytest.raises(ConfigError) as restored, found.journal.redactor.restore_in_errors():
            raise caught.value
        assert "planted" in restored.value.cause, "for an administrator"


@pytest.mark.parametrize(
    "schema", [None, {"properties": {"library": {"secret": True}, "python": {}}}]
)
async def test_a_value_that_a_template_cannot_use_is_not_quoted(
    tmp_path: Path, schema: Any
) -> None:
    files = {
        "hooks/run": "{{pkgPathFor cfg.library}}",
        "config/service.json": "",
        "config.schema.json": json.dumps(schema) if schema else "",
    }
    async with fake_host(tmp_path) as found:
        with pytest.raises(TemplateError, match="does not depend on") as caught:
            rendered(found, 'library = "planted/library"\n', **files)
        assert "planted" not in f"{caught.value} {caught.value.data}"


async def test_values_are_known_in_the_forms_in_which_programs_write_them() -> None:
    assert {
        "a b/c'\\é",
        "a b/c'\\\\é",
        "a b/c'\\\\\\u00e9",
        "a%20b/c%27%5C%C3%A9",
        "a%20b%2Fc%27%5C%C3%A9",
        "a+b%2Fc%27%5C%C3%A9",
    } <= list_quoted_forms(["a b/c'\\é"])
