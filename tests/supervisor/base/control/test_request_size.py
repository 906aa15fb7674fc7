"""Test that a client refuses an oversized request before it connects, on every path."""

import pytest

from steadlib.errors import LimitError
from steadlib.limits import CONTROL_FRAME_MAX
from supervisor.base.control.client import check_request_size, ignore, send_raw
from supervisor.ring.remote_commands import client

REQUEST = {"command": "config apply", "text": "x" * CONTROL_FRAME_MAX}


def fail_if_called(*_, **__):
    pytest.fail("the request was sent")


def test_a_request_may_fill_the_frame():
    check_request_size(bytes(CONTROL_FRAME_MAX))
    with pytest.raises(LimitError) as caught:
        check_request_size(bytes(CONTROL_FRAME_MAX + 1))
    assert caught.value.data == {"size": CONTROL_FRAME_MAX + 1, "limit": CONTROL_FRAME_MAX}
    assert caught.value.next


def test_the_control_socket_gets_no_oversized_request(tmp_path):
    with pytest.raises(LimitError):
        send_raw(tmp_path / "control.sock", REQUEST, ignore)


@pytest.mark.parametrize("target", ["h2", "https://gateway.invalid"])
def test_another_host_gets_no_oversized_request(tmp_path, monkeypatch, target):
    monkeypatch.setattr(client, "create_connection", fail_if_called)
    environ = {client.TOKEN_VARIABLE: "token"}
    with pytest.raises(LimitError):
        client.run_on_host(target, REQUEST, tmp_path / "control.sock", environ, ignore, ignore)
