"""Tests that a notification links only to a page that its reader can open."""

from types import SimpleNamespace

import pytest

from supervisor.features.notifications.notifier import Notifier


@pytest.mark.parametrize(
    ("gateway_ip", "host_ip", "url"),
    [
        ("127.0.0.1", "10.0.0.5", ""),
        ("::1", "10.0.0.5", ""),
        ("0.0.0.0", "127.0.0.1", ""),
        ("0.0.0.0", "10.0.0.5", "http://10.0.0.5:9631"),
        ("10.0.0.6", "10.0.0.5", "http://10.0.0.6:9631"),
    ],
)
def test_a_gateway_on_loopback_is_not_linked(gateway_ip, host_ip, url):
    host = SimpleNamespace(
        sys=SimpleNamespace(ip=host_ip, http_gateway_ip=gateway_ip, http_gateway_port=9631),
        settings=SimpleNamespace(http=SimpleNamespace(key=None)),
    )
    assert Notifier._get_gateway_url(SimpleNamespace(_host=host)) == url
