"""End-to-end tests of a project's TLS certificates when its CA or its hosts change.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them. The
sample application responds with its version and the variable MOOD, such as "one fine".
"""

from __future__ import annotations

import pytest

from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT, fetch_pages
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options
from tests.support.network_isolation import entered
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
PRINT_CERTIFICATES = (
    "cat /hab/svc/web-server/data/certificates/*/fullchain.pem; stead certificate root web-server"
)


def test_certificates_follow_changes_of_the_ca_and_the_hosts(ann: Laptop, lab: Lab) -> None:
    """Production starts on the first two hosts, and staging runs on the last two."""
    first, second, third = hosts = lab.boot(3)
    check_ca_is_switched_only_after_it_has_issued(ann, lab, [first, second])

    address, messages = lab.start_webhook()
    # The Discord format adds a query string to the URL, which the test receiver rejects.
    ann.stead("notify", "--format=discord", stdin=address, code=Exit.UNAVAILABLE)
    assert "reported here" in messages[0]["content"]
    ann.stead("notify", stdin=address)

    lab.point_dns("staging.test", second, third)
    staging_hosts = format_host_options([second, third])
    ann.stead("up", "--env=staging", *staging_hosts, "--domain=staging.test", "--yes")
    check_staging_cannot_change_the_shared_ca(ann, lab, [first, second])
    check_private_keys_are_only_on_their_own_hosts(ann, lab, hosts)
    check_failures_are_reported(lab, first, messages)


def check_ca_is_switched_only_after_it_has_issued(ann: Laptop, lab: Lab, hosts: list[str]) -> None:
    acme = lab.authority.directory
    ann.create("greeter", FAST_ROLLOUT).commit("stead.toml", acme, "internal")
    ann.stead("up", *format_host_options(hosts), f"--domain={DOMAIN}")
    before = lab.run(hosts[0], PRINT_CERTIFICATES).stdout
    ann.commit("stead.toml", '"internal"', f'"{acme}"')
    assert "the previous CA and its certificates remain in use" in ann.stead(
        "up", code=Exit.UNAVAILABLE
    ), "DNS does not point to the hosts"
    assert lab.run(hosts[0], PRINT_CERTIFICATES).stdout == before

    lab.point_dns(DOMAIN, *hosts)
    ann.stead("up")
    assert fetch_pages(lab, hosts) == {"one fine"}


def check_staging_cannot_change_the_shared_ca(ann: Laptop, lab: Lab, hosts: list[str]) -> None:
    assert f"would also apply to {DOMAIN}" in ann.stead(
        "up", "--env=staging", "--certificates=internal", "--yes", code=Exit.CONFLICT
    )
    assert f"including for other services on these hosts: {DOMAIN}" in ann.stead(
        "up", "--env=staging", "--certificates=letsencrypt", code=Exit.CONFLICT
    )
    assert fetch_pages(lab, hosts) == {"one fine"}


def check_private_keys_are_only_on_their_own_hosts(ann: Laptop, lab: Lab, hosts: list[str]) -> None:
    first, second, third = hosts

    def list_hosts_with_key(domain: str) -> list[str]:
        path = f"/hab/svc/web-server/data/certificates/{domain}/privkey.pem"
        return [host for host in hosts if not lab.run(host, f"test -f {path}").returncode]

    assert list_hosts_with_key(DOMAIN) == [first, second]
    assert list_hosts_with_key("staging.test") == [second, third]

    before = lab.run(first, f"cat /hab/svc/web-server/data/certificates/{DOMAIN}/*").stdout
    ann.stead("host", "add", third)
    ann.stead("host", "remove", second, "--yes")
    until(
        "the removed host has deleted the key",
        lambda: list_hosts_with_key(DOMAIN) == [first, third],
        interval_s=1,
    )
    assert lab.run(third, f"cat /hab/svc/web-server/data/certificates/{DOMAIN}/*").stdout == before
    assert fetch_pages(lab, [first, third]) == {"one fine"}
    assert list_hosts_with_key("staging.test") == [second, third]


def check_failures_are_reported(lab: Lab, host: str, messages: list[dict]) -> None:
    """A failed renewal is reported to the webhook, which collects `messages`."""
    with entered(lab.network):
        lab.authority.fail_lookups(DOMAIN)
    assert (
        lab.run(host, f"stead certificate renew web-server {DOMAIN}").returncode == Exit.UNAVAILABLE
    )
    until(
        "the failed renewal is notified",
        lambda: any(message.get("type") == "certificate problem" for message in messages),
    )


def test_certificates_are_reissued_when_no_remaining_host_can_read_them(
    ann: Laptop, lab: Lab
) -> None:
    first, second, third = lab.boot(3)
    lab.point_dns(DOMAIN, first)
    ann.create("greeter", FAST_ROLLOUT).stead("up", f"--host={first}", f"--domain={DOMAIN}")
    # While the project has no domain, it moves to the second host and then to the third.
    ann.commit("stead.toml", f'domains = ["{DOMAIN}"]', "")
    ann.stead("up", f"--host={second}", "--yes")
    ann.stead("host", "add", third)

    lab.power_off(second)
    until(
        "the host is marked as dead",
        lambda: "dead" in lab.run(third, "stead ring members").stdout,
        interval_s=2,
    )
    ann.stead("host", "remove", second, "--yes", "--forget")
    lab.point_dns(DOMAIN, third)
    assert "new certificates will be issued" in ann.stead("up", f"--domain={DOMAIN}")
    assert lab.get(third, DOMAIN) == "one fine"
