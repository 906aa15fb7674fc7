"""Tests for choosing a proxy from HTTP_PROXY, HTTPS_PROXY and NO_PROXY."""

import pytest

from steadlib.http.network_error import ProxyError
from steadlib.http.proxy import choose_proxy, is_direct

PROXY_ENV = {"HTTPS_PROXY": "http://secure.example:3128", "HTTP_PROXY": "http://plain.example:8080"}


@pytest.mark.parametrize(
    ("url", "environ", "proxy"),
    [
        ("https://e.org/x", PROXY_ENV, "proxy secure.example:3128 in HTTPS_PROXY"),
        ("http://e.org/x", PROXY_ENV, "proxy plain.example:8080 in HTTP_PROXY"),
        ("https://e.org/x", {"HTTP_PROXY": "http://plain.example"}, "None"),
        (
            "https://e.org/x",
            {**PROXY_ENV, "https_proxy": "lower.example:1"},
            "proxy lower.example:1 in https_proxy",
        ),
        (
            "https://e.org/x",
            {**PROXY_ENV, "https_proxy": ""},
            "proxy secure.example:3128 in HTTPS_PROXY",
        ),
        (
            "https://e.org/x",
            {"HTTPS_PROXY": "http://[2001:db8::1]:3128/"},
            "proxy 2001:db8::1:3128 in HTTPS_PROXY",
        ),
        ("https://e.org/x", {**PROXY_ENV, "NO_PROXY": "e.org"}, "None"),
        (
            "https://e.org/x",
            {**PROXY_ENV, "NO_PROXY": "e.org", "no_proxy": "other.org"},
            "proxy secure.example:3128 in HTTPS_PROXY",
        ),
        ("ftp://e.org/x", PROXY_ENV, "None"),
        ("https:///x", PROXY_ENV, "None"),
    ],
)
def test_url_scheme_selects_the_proxy_variable(url, environ, proxy):
    """Lowercase variables take precedence, and empty ones are ignored."""
    assert str(choose_proxy(url, environ)) == proxy


@pytest.mark.parametrize(
    "host",
    [
        "127.0.0.1",
        "127.9.9.9",
        "::1",
        "::ffff:127.0.0.1",
        "localhost",
        "web.localhost",
        "169.254.169.254",
        "169.254.170.2",
        "fd00:ec2::254",
    ],
)
def test_loopback_and_instance_metadata_bypass_the_proxy(host):
    """A proxy would connect to its own host instead, and would see the credentials."""
    url_host = f"[{host}]" if ":" in host else host
    assert choose_proxy(f"http://{url_host}:8080/latest", PROXY_ENV) is None


@pytest.mark.parametrize(
    ("host", "no_proxy", "direct"),
    [
        ("e.org", "e.org", True),
        ("E.org.", " other.org , E.ORG ", True),
        ("a.e.org", "e.org", True),
        ("a.e.org", ".e.org", True),
        ("a.e.org", "*.e.org", True),
        ("bade.org", "e.org", False),
        ("e.org", "e.org:443", True),
        ("e.org", "e.org:8443", False),
        ("e.org", "a.e.org other.org", False),
        ("e.org", "*", True),
        ("e.org", "", False),
        ("e.org", ".", False),
        ("10.1.2.3", "10.0.0.0/8", True),
        ("11.1.2.3", "10.0.0.0/8", False),
        ("10.1.2.3", "10.1.2.3:443", True),
        ("10.1.2.3", "10.1.2.4", False),
        ("2001:db8::1", "[2001:db8::1]", True),
        ("2001:db8::1", "[2001:db8::1]:80", False),
        ("2001:db8::1", "2001:db8::/32", True),
        ("10.1.2.3", "2.3", False),
    ],
)
def test_no_proxy_lists_names_addresses_and_networks(host, no_proxy, direct):
    """The matching rules follow curl."""
    assert is_direct(host, port=443, no_proxy=no_proxy) is direct


def test_password_is_sent_to_the_proxy_but_hidden_in_str_and_repr():
    """These strings end up in logs."""
    proxy = choose_proxy("https://e.org", {"HTTPS_PROXY": "http://ann:s%40cret@proxy.example:3128"})
    assert proxy.headers == {"Proxy-Authorization": "Basic YW5uOnNAY3JldA=="}  # ann:s@cret
    assert proxy.url == "http://ann:s%40cret@proxy.example:3128"
    assert "cret" not in f"{proxy} {proxy!r}"


@pytest.mark.parametrize(
    "text",
    [
        "socks5://ann:secret@h:1",
        "http://ann:secret@h:99999",
        "http://[ann:secret@h",
        "https://ann:secret@h",
        "http://",
    ],
)
def test_invalid_proxy_url_is_rejected(text):
    """Silently bypassing the proxy would make the server appear unreachable."""
    with pytest.raises(ProxyError, match=r"^HTTPS_PROXY is not a valid HTTP proxy URL") as caught:
        choose_proxy("https://e.org", {"HTTPS_PROXY": text})
    assert "secret" not in str(caught.value)
