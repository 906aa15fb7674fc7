"""Wrong options of `stead ring token` and `stead ring join-rules` end before a supervisor is
asked.
"""

from pathlib import Path

import pytest
from click.testing import CliRunner

from steadlib.errors import FormatError, UsageError
from supervisor.cli.options import get_login_name
from supervisor.cli.rings import ring_join_rules, ring_token
from supervisor.ring.admission.core.tokens import JoinToken


@pytest.mark.parametrize("valid", ["1x", "", "0s", "900d"])
def test_a_token_has_a_duration(valid: str) -> None:
    done = CliRunner().invoke(ring_token.create, ["--for", valid])
    assert isinstance(done.exception, UsageError)
    assert "is not a duration from 1 second to 90 days" in str(done.exception)


@pytest.mark.parametrize("options", [[], ["3f9c", "--all"]])
def test_one_token_or_all_are_revoked(options: list[str]) -> None:
    assert isinstance(CliRunner().invoke(ring_token.revoke, options).exception, UsageError)


def test_a_token_is_revoked_by_itself_without_sending_it(monkeypatch: pytest.MonkeyPatch) -> None:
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
    cut = CliRunner().invoke(ring_token.revoke, [token.text()[:-1]]).exception
    assert str(cut) == "ID: is not a valid join token, or is incomplete"


def test_wrong_rules_are_not_sent(tmp_path: Path) -> None:
    file = tmp_path / "rules.toml"
    file.write_text("[[host]]\nacount = 1")
    done = CliRunner().invoke(ring_join_rules.apply, [str(file)])
    assert isinstance(done.exception, FormatError)
    assert str(done.exception) == f"{file}: line 2: unknown key acount; did you mean account?"
