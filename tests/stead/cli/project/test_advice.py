"""The commands that a project suggests are for the environment that the user has selected."""

import io
import re
import sys

import pytest

from stead.cli.main import run
from steadlib.errors import UsageError


@pytest.mark.parametrize(
    "command",
    ["set PORT=80", "set NAME some.value", "set ONE TWO", "set ONE", "notify", "backup --from ."],
)
def test_a_usage_error_in_staging_suggests_no_command_for_production(
    command, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "stead.toml").write_text(
        'name = "shop"\nhosts = ["a"]\nenvironments.staging.hosts = ["b"]\n'
    )
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO()))
    with pytest.raises(UsageError) as caught:
        run([*command.split(), "--env", "staging"])
    suggested = re.findall(r"stead [^;]*", caught.value.next)
    assert suggested
    assert all(item.endswith(" --env staging") for item in suggested)
