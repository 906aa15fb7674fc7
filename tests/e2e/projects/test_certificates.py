"""A project's certificates when its authority or its hosts change."""

from __future__ import annotations

import pytest

from tests.support.lab.deployments import DOMAIN, QUICK, pages
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.network_isolation import entered
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
CERTIFICATES = (
    "cat /hab/svc/web-server/data/certificates/*/fullchain.pem; stead certificate root web-server"
)


def test_the_authority_changes_only_after_it_has_issued_the_certificates(
    ann: Laptop, hosts: Lab
) -> None:
    both, acme = hosts.boot(2), hosts.authority.directory
    ann.create("greeter", QUICK).commit("stead.toml", acme, "internal")
    ann.stead("up", *naming(both), f"--domain={DOMAIN}")
    before = hosts.run(both[0], CERTIFICATES).stdout
    ann.commit("stead.toml", '"internal"', f'"{acme}"')
    assert "the previous CA and its certificates remain in use" in ann.stead("up", code=7), (
        "DNS does not point to the hosts"
    )
    assert hosts.run(both[0], CERTIFICATES).stdout == before

    hosts.point(DOMAIN, *both)
    hosts.point("staging.test", both[0])
    ann.stead("up")
    assert pages(hosts, both) == {"one fine"}

    ann.stead("up", "--env=staging", f"--host={both[0]}", "--domain=staging.test")
    assert f"would also apply to {DOMAIN}" in ann.stead(
        "up", "--env=staging", "--certificates=internal", "--yes", code=6
    )
    assert f"including for other services on these hosts: {DOMAIN}" in ann.stead(
        "up", "--env=staging", "--certificates=letsencrypt", code=6
    )
    assert pages(hosts, both) == {"one fine"}

    address, messages = hosts.webhook()
    # The receiver rejects the added query.
    ann.stead("notify", "--format=discord", given=address, code=7)
    assert "reported here" in messages[0]["content"]
    ann.stead("notify", given=address)
    with entered(hosts.network):
        hosts.authority.forget(DOMAIN)
    assert hosts.run(both[0], f"stead certificate renew web-server {DOMAIN}").returncode == 7
    until(
        "the failed renewal is notified",
        lambda: any(message.get("type") == "certificate problem" for message in messages),
    )
    hosts.run(both[0], "stead svc stop greeter-backup")
    until(
        "the stopped job is an incident",
        lambda: "greeter-backup is down" in hosts.run(both[1], "stead incident list").stdout,
    )


def test_a_project_moves_away_from_the_hosts_that_can_read_its_certificates(
    ann: Laptop, hosts: Lab
) -> None:
    first, second, third = hosts.boot(3)
    hosts.point(DOMAIN, first)
    ann.create("greeter", QUICK).stead("up", f"--host={first}", f"--domain={DOMAIN}")
    ann.commit("stead.toml", f'domains = ["{DOMAIN}"]', "")
    ann.stead("up", f"--host={second}", "--yes")
    ann.stead("host", "add", third)

    hosts.lose(second)
    until("the ring knows it", lambda: "dead" in hosts.run(third, "stead ring members").stdout)
    ann.stead("host", "remove", second, "--yes", "--forget")
    hosts.point(DOMAIN, third)
    assert "new certificates will be issued" in ann.stead("up", f"--domain={DOMAIN}")
    assert hosts.get(third, DOMAIN) == "one fine"


def test_only_the_hosts_of_an_isolated_project_have_its_key(ann: Laptop, hosts: Lab) -> None:
    first, second, third = everywhere = hosts.boot(3)
    hosts.point(DOMAIN, first, second)
    hosts.point("staging.test", second, third)

    def list_holders(domain: str) -> list[str]:
        path = f"/hab/svc/web-server/data/certificates/{domain}/privkey.pem"
        return [host for host in everywhere if not hosts.run(host, f"test -f {path}").returncode]

    ann.create("greeter", f"isolate = true\n{QUICK}")
    ann.stead("up", *naming([first, second]), f"--domain={DOMAIN}")
    ann.stead("up", "--env=staging", *naming([second, third]), "--domain=staging.test", "--yes")
    assert list_holders(DOMAIN) == [first, second]
    assert list_holders("staging.test") == [second, third]

    before = hosts.run(first, f"cat /hab/svc/web-server/data/certificates/{DOMAIN}/*").stdout
    ann.stead("host", "add", third)
    ann.stead("host", "remove", second, "--yes")
    until("the removed host has deleted the key", lambda: list_holders(DOMAIN) == [first, third])
    assert (
        hosts.run(third, f"cat /hab/svc/web-server/data/certificates/{DOMAIN}/*").stdout == before
    )
    assert pages(hosts, [first, third]) == {"one fine"}
    assert list_holders("staging.test") == [second, third]
