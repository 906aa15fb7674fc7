"""A deployment fails until all of a project's hosts can read the ring's webhook."""

from unittest.mock import Mock

import pytest

from stead.cli.project.webhook import share_webhook
from steadlib.errors import DeniedError, UnavailableError
from supervisor.fleet.core.declaration import Declaration, DeclaredHost
from supervisor.fleet.planning_messages import GroupFacts
from supervisor.model.messages.config import ChangeSecretReaders
from supervisor.model.secrets.webhook import SECRETS_GROUP
from tests.support.fleet_planning import build_ring_state


@pytest.mark.parametrize("excluded", [[], ["h2"]], ids=["new", "added again"])
def test_a_failure_names_its_cause_and_a_repetition_shares_the_webhook(excluded):
    declaration = Declaration(hosts={name: DeclaredHost(("web",), name) for name in ("h1", "h2")})
    group = GroupFacts(secrets={"webhook": Mock(readers=["h1"])}, excluded=excluded)
    state = build_ring_state(declaration, {SECRETS_GROUP: group})
    reader = Mock(member_id="h1", **{"send.side_effect": [DeniedError("h1", "is locked"), None]})
    connections = Mock(usable=["h1"], former_logins={}, read_state=lambda _: state)
    connections.open_member.return_value = reader

    with pytest.raises(UnavailableError, match="is locked"):
        share_webhook(connections, state)

    share_webhook(connections, state)
    reader.send.assert_called_with(ChangeSecretReaders(group=SECRETS_GROUP, add=["h2"]))
