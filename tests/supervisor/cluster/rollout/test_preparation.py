"""Tests for a rollout's preparation phase, in which members fetch the release and configuration."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import patch

import pytest

from tests.support.rollouts.restoring_supervisor import Running, restore_harness


@pytest.mark.simulation
def test_rollout_is_rolled_back_if_its_configuration_never_arrives(tmp_path: Path) -> None:
    """The proposing host was lost after it replicated the rollout but before it replicated the
    configuration.

    Repeating the command must succeed.
    """
    with restore_harness(tmp_path) as harness:
        harness.load("api")
        # Deploy release 2 with configuration version 1, but never store that version.
        with patch(
            "supervisor.api.commands.rollouts.deploy_request.store_for_release", return_value=1
        ):
            harness.deploy("api", 2, body=b'word = "new"', wait_s=0)
        harness.host.wait(60)
        assert harness.host.send_command("deploy status", group="api")["open"], (
            "the configuration may still arrive"
        )
        # After the timeout, the service still runs release 1 with its original `word` setting.
        harness.host.wait(400)
        status = harness.host.send_command("deploy status", group="api")
        assert (status["result"], harness.running("api")) == ("rolled back", Running(1, "first"))
        assert "configuration 1 was not received" in status["because"]
        # `despite` deploys the release even if the rollback has quarantined it.
        harness.deploy("api", 2, body=b'word = "new"', despite=True)
        assert harness.running("api") == Running(2, "new")
