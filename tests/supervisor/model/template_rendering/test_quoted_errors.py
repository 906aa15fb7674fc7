"""Tests that configuration errors, which all users can see, do not reveal configuration values."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import pytest

from steadlib.errors import ConfigError, TemplateError
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.template_rendering.core.binds import resolve_binds
from supervisor.model.template_rendering.release import merge_and_validate_config, prepare_release
from supervisor.model.template_rendering.rendering import render_release
from supervisor.model.template_rendering.secret_values import list_quoted_forms
from supervisor.model.template_rendering.secrets import CandidateConfiguration, map_undeclared_texts
from tests.support.gateway.fake_host import FakeHost, fake_host
from tests.support.supervisor.real_supervisor import install_package

pytestmark = pytest.mark.asyncio
WEB = "t/web/1.0/20260101000000"
OPEN_SCHEMA = {
    "additionalProperties": {"type": "string", "maxLength": 9},
    "properties": {"python": {"type": "string"}},
}
# The word "planted" marks the values that must not leak.
LONG_VALUE = (
    'planted in a long text with "quotes" and an ending that nobody shows, as certificates have it'
)


def render_package(fake: FakeHost, values: str, **files: str) -> None:
    """Render the files of a package with these values."""
    install_package(fake.root, WEB, files={"default.toml": values, **files})
    spec = ServiceSpec.parse('ident = "t/web"\n', thing="spec")
    prepared = prepare_release(fake.host, spec, fake.installed_packages.get(spec.ident))
    merge_and_validate_config(fake.host, spec, prepared, None)
    binds, _ = resolve_binds(
        spec, prepared.package.metadata, fake.census, {}, is_waiting_to_start=True
    )
    render_release(
        fake.host,
        spec,
        prepared,
        document=None,
        census=fake.census,
        binds=binds,
        secrets=fake.secrets.values,
    )


async def test_an_account_with_the_name_of_its_package_is_not_hidden() -> None:
    prepared = MagicMock(schema=None)
    prepared.package.ident.name, prepared.package.metadata.exports = "ledger", {}
    service = CandidateConfiguration(prepared, {"account": "ledger", "owner": "annette"}, ())
    assert map_undeclared_texts(service) == {"annette": "owner"}


@pytest.mark.parametrize("value", ["planted-value", LONG_VALUE])
async def test_schema_error_shows_the_key_instead_of_an_undeclared_value(
    tmp_path: Path, value: str
) -> None:
    async with fake_host(tmp_path) as fake:
        with (
            pytest.raises(ConfigError) as caught,
            fake.journal.redactor.restore_in_errors(privileged=False),
        ):
            render_package(
                fake,
                f"note = {json.dumps(value)}\n",
                **{"config.schema.json": json.dumps(OPEN_SCHEMA)},
            )
        assert "planted" not in str(caught.value)
        assert "{{cfg.note}}" in caught.value.cause
        assert "is longer than 9 characters" in caught.value.cause
        with pytest.raises(ConfigError) as restored, fake.journal.redactor.restore_in_errors():
            raise caught.value
        assert "planted" in restored.value.cause, "administrators must see the value"


@pytest.mark.parametrize(
    "schema", [None, {"properties": {"library": {"secret": True}, "python": {}}}]
)
async def test_template_error_does_not_quote_the_value(tmp_path: Path, schema: Any) -> None:
    files = {
        "hooks/run": "{{pkgPathFor cfg.library}}",
        "config/service.json": "",
        "config.schema.json": json.dumps(schema) if schema else "",
    }
    async with fake_host(tmp_path) as fake:
        with pytest.raises(TemplateError, match="does not depend on") as caught:
            render_package(fake, 'library = "planted/library"\n', **files)
        assert "planted" not in f"{caught.value} {caught.value.data}"


async def test_quoted_forms_include_escaped_and_url_encoded_variants() -> None:
    assert {
        "a b/c'\\é",
        "a b/c'\\\\é",
        "a b/c'\\\\\\u00e9",
        "a%20b/c%27%5C%C3%A9",
        "a%20b%2Fc%27%5C%C3%A9",
        "a+b%2Fc%27%5C%C3%A9",
    } <= list_quoted_forms(["a b/c'\\é"])
