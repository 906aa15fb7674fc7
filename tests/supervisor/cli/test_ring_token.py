"""Tests of client-side validation in `stead ring token` and `stead ring join-rules`."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from steadlib.errors import FormatError, UsageError
from supervisor.cli.rings import ring_join_rules, ring_token
from supervisor.client.login_name import get_login_name
from supervisor.ring.admission.core.tokens import JoinToken


@pytest.mark.parametrize("lifetime", ["1x", "", "0s", "900d"])
def test_invalid_token_lifetime_is_rejected(lifetime: str) -> None:
    result = CliRunner().invoke(ring_token.create, ["--for", lifetime])
    assert isinstance(result.exception, UsageError)
    assert "is not a duration from 1 second to 90 days" in str(result.exception)


@pytest.mark.parametrize("options", [[], ["3f9c", "--all"]])
def test_revoke_requires_either_an_id_or_all(options: list[str]) -> None:
    assert isinstance(CliRunner().invoke(ring_token.revoke, options).exception, UsageError)


def test_revoking_by_token_text_sends_only_the_token_id(monkeypatch: pytest.MonkeyPatch) -> None:
    token, sent = JoinToken("prod", "0" * 32, b"s" * 16), []
    monkeypatch.setattr(
        "supervisor.base.control.client.send_raw",
        lambda _path, fields, *_: (
            sent.append(fields) or {"ring": "prod", "fingerprint": "", "revoked": ["3f9c"]}
        ),
    )
    assert CliRunner().invoke(ring_token.revoke, [token.text()]).exit_code == 0
    assert sent == [
        {"command": "ring token revoke", "by": get_login_name(), "id": token.signing_key.id.hex()}
    ]
    error = CliRunner().invoke(ring_token.revoke, [token.text()[:-1]]).exception
    assert str(error) == "ID is not a valid join token, or is incomplete"


def test_invalid_join_rules_are_rejected_locally(tmp_path: Path) -> None:
    file = tmp_path / "rules.toml"
    file.write_text("[[host]]\nacount = 1")
    result = CliRunner().invoke(ring_join_rules.apply, [str(file)])
    assert isinstance(result.exception, FormatError)
    assert str(result.exception) == f"{file}: line 2: unknown key acount; did you mean account?"
