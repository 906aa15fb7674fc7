"""The members of a service group restart one at a time, so that no request fails.

Restarts are caused by new releases, secrets, uploaded files, and changes in a bind (another service
group that the service depends on).
"""

import json

import pytest

from tests.support.fleet.balancer import Traffic
from tests.support.fleet.fleet import GROUP, fleet
from tests.support.fleet.web_service import TEMPLATE
from tests.support.supervisor.real_command import stead
from tests.support.supervisor.real_supervisor import install_package

pytestmark = pytest.mark.slow

DATABASES = '"databases": {{#if bind.db}}{{len bind.db.members}}{{else}}0{{/if}}, '


def install_release_with_bind(hosts, number):
    release = hosts.install_release(number, start_s=0.5)
    for host in hosts.members:
        package = host.root.pkgs / release
        (package / "config" / "web.json").write_text(TEMPLATE.replace("{", "{" + DATABASES, 1))
        (package / "BINDS_OPTIONAL").write_text("db=word\n")
    return release


def start_database(host):
    install_package(host.root, "t/db/1.0/20260101000000", metafiles={"EXPORTS": "word=word\n"})
    host.load("t/db")


def until_applied(hosts, **values):
    def has_applied(host):
        rendered = json.loads((host.root.service("web") / "config" / "web.json").read_text())
        return (
            rendered.items() >= values.items() and host.service_status("web")["health"] == "healthy"
        )

    hosts.until(f"all hosts run with {values}", lambda: all(map(has_applied, hosts.members)))


def set_secret(hosts, value, *options):
    arguments = ("config", "apply", "--secret", GROUP, "word", *options)
    result = stead(hosts.members[0].root, *arguments, stdin=value)
    assert result.returncode == 0, result.stderr
    until_applied(hosts, word=value)


def test_no_request_fails_for_any_cause_of_a_restart(tmp_path):
    with fleet(tmp_path, 3, hostnames=["h1", "h2", "h3", "watcher"]) as hosts:
        first, second, _ = hosts.members
        start_database(first)
        hosts.deploy(install_release_with_bind(hosts, 2))
        assert hosts.wait_for_rollout()["result"] == "done"
        for host in hosts.members:
            host.load("t/web", force=True, binds=["db:db.default"])

        with Traffic(hosts.gateways, members=3, rate=50) as traffic:
            start_database(second)
            until_applied(hosts, databases=2)
            set_secret(hosts, "one", "--for", "h1,h2,h3")  # This rolls out a configuration.
            set_secret(hosts, "two")
            first.send_command("file upload", group=GROUP, name="site.pem", data=b"certificate")

            release = install_release_with_bind(hosts, 3)
            hosts.deploy(release)
            assert stead(second.root, "svc", "stop", "db").returncode == 0
            assert hosts.wait_for_rollout()["result"] == "done"
            until_applied(hosts, databases=1)

        assert hosts.all_serve(release)
        # Releases 2 and 3 have both served requests, and only one host was down at a time.
        assert traffic.report.releases.keys() == {2, 3}
        assert (traffic.report.failed, traffic.report.max_unavailable) == ([], 1)
