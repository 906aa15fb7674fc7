"""The members of a service group restart one at a time, so that no request fails.

Restarts are caused by new releases, secrets, uploaded files, and changes in a bind (another service
group that the service depends on).
"""

import json
from contextlib import ExitStack

import pytest

from hart.root import Root
from tests.support.fleet.balancer import Traffic
from tests.support.fleet.fleet import GROUP, fleet
from tests.support.fleet.web_service import TEMPLATE
from tests.support.ports import free_port
from tests.support.released.releases import STEAD, extract_release, write_python_wrapper
from tests.support.supervisor.real_command import stead
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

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


def test_secret_reaches_an_older_version_that_does_not_coordinate_restarts(tmp_path):
    older = (
        write_python_wrapper(extract_release("d3c39a4f", tmp_path), tmp_path / "python"),
        *STEAD,
    )
    ports = {name: free_port() for name in ("h1", "h2", "h3")}
    with ExitStack() as stack:
        hosts = []
        for name, port in ports.items():
            root = Root(tmp_path / name)
            install_package(root, "t/web/1.0/20260101000000")
            options = [f"--hostname={name}", f"--listen-gossip=127.0.0.1:{port}"]
            options += [f"--peer=127.0.0.1:{ports['h1']}", "--own-user", "--no-mdns"]
            program = older if name == "h3" else ()
            hosts.append(stack.enter_context(run_supervisor(root, *options, stead=program)))
            hosts[-1].load("t/web", strategy="rolling", policy={"min_healthy_time": "1s"})
        first = hosts[0]
        first.until(
            "all members are known",
            lambda: first.send_command("deploy status")["groups"][0]["members"] == 3,
        )
        # The first value starts a rollout. The second only causes coordinated restarts, which the
        # older host h3 cannot confirm, so the command exits with 7 (unavailable).
        for value, exit_code in (("one", 0), ("two", 7)):
            arguments = ("config", "apply", "--secret", GROUP, "word", "--for", "h1,h2,h3")
            result = stead(first.root, *arguments, stdin=value)
            assert result.returncode == exit_code, result.stderr
            for host in hosts:
                host.until(
                    f"the service starts with {value}",
                    lambda host=host, value=value: (
                        host.recorded_events("web")[-1] == f"start {value}"
                    ),
                )
