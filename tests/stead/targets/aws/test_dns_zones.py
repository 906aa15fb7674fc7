"""A record that Stead does not manage must lead to the load balancer."""

import pytest

from stead.hosts import visitor
from stead.targets.aws.dns_zones import require_record
from steadlib.errors import UnavailableError

DOMAIN, BALANCER = "shop.stead-tests.org", "balancer.stead-tests.org"


def test_a_record_must_have_an_address_of_the_balancer(monkeypatch):
    dns = {BALANCER: {"192.0.2.1", "192.0.2.2"}, DOMAIN: {"192.0.2.2"}}
    monkeypatch.setattr(visitor, "resolve", dns.get)
    require_record(DOMAIN, BALANCER)

    for addresses in (set(), {"192.0.2.9"}):
        dns[DOMAIN] = addresses
        with pytest.raises(UnavailableError):
            require_record(DOMAIN, BALANCER)
