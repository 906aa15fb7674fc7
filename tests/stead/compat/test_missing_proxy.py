"""Tests of compatibility with 0.2.0 clients on a host without the reverse proxy package.

Such a client cannot install the proxy separately, so the host's agent must return a useful error.
"""

from unittest.mock import Mock

import pytest

from stead.hosts.agent import control
from stead.hosts.protocol import Call
from stead.project.agent import main, projects
from steadlib.errors import ServiceError
from steadlib.messages import to_plain
from supervisor.base.control.client import error_from_wire
from supervisor.features.projects.record import Record

PROXY = "stead/web-server/1/20260101000000"


@pytest.mark.parametrize("installed", [[], [PROXY]])
@pytest.mark.parametrize("is_old_client", [False, True])
def test_loading_missing_proxy_fails_only_for_old_client(
    is_old_client, installed, tmp_path, monkeypatch
):
    tree = Mock(list=lambda: [Mock(ident=ident) for ident in installed])
    monkeypatch.setattr(projects, "InstalledTree", lambda _: tree)
    monkeypatch.setattr(projects, "PROJECTS_DIR", str(tmp_path))
    monkeypatch.setattr(control, "exchange", lambda *_: "loaded")
    # An old client is recognizable by its project record, which lacks the newer fields.
    record = {"revision": 1} if is_old_client else to_plain(Record())
    channel = Mock()
    channel.receive.side_effect = [
        Call(operation="save_record", fields={"service": "shop", "value": record}),
        Call(operation="inventory"),
        *(
            # A "question" forwards a command to the supervisor.
            Call(operation="question", fields={"command": "load", "fields": {"ident": ident}})
            for ident in ("acme/shop", "stead/web-server")
        ),
        EOFError,
    ]
    with pytest.raises(EOFError):
        main.serve(channel, "host-id")
    *_, inventory, application, proxy = (call.args[0] for call in channel.send.call_args_list)
    assert application.result == "loaded"
    if is_old_client and not installed:
        # The agent lists the missing proxy as installed, and reports the error when it is loaded.
        assert inventory.result.installed[0].startswith("stead/web-server/")
        assert isinstance(error_from_wire(proxy.error), ServiceError)
    else:
        assert (inventory.result.installed, proxy.result) == (installed, "loaded")
