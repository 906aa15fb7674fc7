"""Tests of configuration validation that applies even when no service or schema is loaded."""

import pytest

from steadlib.errors import ConfigError
from supervisor.api.commands.configuration.config_change import ConfigEdit, compose_document
from supervisor.model.groups.config import ConfigDocument
from supervisor.model.spec.spec import ServiceGroup

GROUP = ServiceGroup.parse("web.default")


@pytest.mark.parametrize("body", [b"a = nan", b"a.b = [1.0, -inf]"])
def test_a_number_that_json_cannot_represent_is_refused(body: bytes) -> None:
    with pytest.raises(ConfigError):
        compose_document(
            ConfigEdit(group=GROUP, body=body), current_document=None, current_version=0
        )


def test_a_stored_nan_can_be_corrected() -> None:
    stored = ConfigDocument(version=1, text="a = nan\nb = 2")
    document = compose_document(ConfigEdit(group=GROUP, body=b"a = 1"), stored, current_version=1)
    assert document.parse_table(GROUP) == {"a": 1, "b": 2}
