import pytest

from stead.hosts.site_settings import parse_trusted_proxies
from steadlib.errors import FormatError
from steadlib.fields import Fields


def parse(value):
    return parse_trusted_proxies(Fields({"trusted-proxies": value}, "file"))


def test_a_missing_list_differs_from_an_empty_one():
    assert parse_trusted_proxies(Fields({}, "file")) is None
    assert parse([]) == ()


def test_addresses_become_networks():
    networks = parse(["192.0.2.7", "10.1.2.3/8", "fd00::/8"])
    assert networks == ("192.0.2.7/32", "10.0.0.0/8", "fd00::/8")


@pytest.mark.parametrize("value", ["10.0.0.0/8", ["balancer"], ["10.0.0.0/33"], [1]])
def test_other_values_are_refused(value):
    with pytest.raises(FormatError):
        parse(value)
