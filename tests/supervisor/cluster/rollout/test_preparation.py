"""The preparation for a rollout, on a simulated supervisor."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import patch

import pytest

from tests.support.rollouts.restoring_supervisor import Running, scene


@pytest.mark.simulation
def test_a_rollout_whose_configuration_never_arrives_ends(tmp_path: Path) -> None:
    """The rollout has reached the ring, and its host was lost before the configuration did. The
    command can then be repeated.
    """
    with scene(tmp_path) as made:
        made.load("api")
        with patch(
            "supervisor.api.commands.rollouts.deploy_request.store_for_release", return_value=1
        ):
            made.deploy("api", 2, body=b'word = "new"', wait_s=0)
        made.host.wait(60)
        assert made.host.ask("deploy status", group="api")["open"], "it may still arrive"
        made.host.wait(400)
        found = made.host.ask("deploy status", group="api")
        assert (found["result"], made.running("api")) == ("rolled back", Running(1, "first"))
        assert "configuration 1 was not received" in found["because"]
        made.deploy("api", 2, body=b'word = "new"', despite=True)
        assert made.running("api") == Running(2, "new")
