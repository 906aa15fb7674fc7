"""Passwords that an application declares or imports are protected."""

from types import SimpleNamespace

import pytest

from stead.project.configuration.variables import list_sensitive_values
from stead.project.protection import UnenforceableError
from stead.project.steps import server_logins
from stead.project.steps.build import preview_package


@pytest.mark.parametrize("line", ['URL = "{redis.url}/0"', '[image.hosts]\ncache = "redis:6380"'])
def test_literal_password_is_refused_before_the_build_without_isolation(tmp_path, line) -> None:
    (tmp_path / "habitat").mkdir()
    (tmp_path / "habitat/plan.toml").write_text(f"[connections]\n{line}\n")
    (tmp_path / "habitat/default.toml").write_text('redis.literal_password = ""\n')
    server_logins.require_isolation(SimpleNamespace(is_isolated=True), preview_package(tmp_path))
    with pytest.raises(UnenforceableError):
        server_logins.require_isolation(
            SimpleNamespace(is_isolated=False), preview_package(tmp_path)
        )


def test_trivial_value_is_masked_only_under_the_name_of_a_secret() -> None:
    stored = {"env.DB_PORT.v1": "5432", "env.DB_PASS.v1": "postgres", "env.PIN.v1": "4711"}
    assert list_sensitive_values(stored) == ["postgres", "4711"]
