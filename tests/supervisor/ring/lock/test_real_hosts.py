"""End-to-end tests of a locked ring with real supervisors and OpenSSH keys.

A locked ring only accepts changes that an operator has signed with an SSH key. A stolen host is a
member on which an attacker has root access.
"""

import json
import os
import subprocess
from contextlib import ExitStack, contextmanager
from itertools import groupby

import pytest

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from steadlib.errors import DeniedError, ErrorCode, SteadError
from supervisor.api.commands.table import list_required_roles
from supervisor.base.control.messages import OperatorRole
from supervisor.model.secrets import sealed
from supervisor.ring.lock.client import sign_request
from tests.support import forked
from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.ring.queries import EPHEMERAL_PORTS, WEB, get_ring_status, read_journal_entries
from tests.support.ring.stolen_host import StolenHost
from tests.support.supervisor.health_check_period import short_health_check_period
from tests.support.supervisor.real_supervisor import install_package, run_supervisor
from tests.support.waiting import until

__all__ = ["short_health_check_period"]  # A fixture.

pytestmark = pytest.mark.slow
GROUP = "web.default"


@pytest.fixture
def users(tmp_path, monkeypatch):
    return OperatorAccounts(tmp_path / "people", monkeypatch)


@contextmanager
def start_ring(directory, count):
    key = generate_ring_key("prod", "20260101000000")
    with ExitStack() as stack:
        hosts = []
        for number in range(count):
            root = Root(directory / f"h{number}")
            KeyCache(root.keys).store(key)
            install_package(root, WEB)
            peers = [f"--peer={get_ring_status(host)['address']}" for host in hosts[:1]]
            options = (*EPHEMERAL_PORTS, "--no-mdns", f"--hostname=h{number}", *peers)
            hosts.append(stack.enter_context(run_supervisor(root, *options)))
        for host in hosts:
            host.until(
                "all members are alive",
                lambda host=host: get_ring_status(host)["counts"]["alive"] == count,
            )
        yield hosts


def run(host, *arguments, code=0, stdin="", **variables):
    environ = {name: value for name, value in os.environ.items() if "STEAD_" not in name}
    environ |= {"STEAD_ROOT": str(host.root.path), **variables}
    result = forked.stead(*arguments, env=environ, stdin=stdin, timeout_s=90)
    assert result.returncode == code, result.stderr
    return result.stdout


def lock_ring(host, path, **variables):
    def has_facts():
        rows = host.send_command("ring records", prefix="member/")["rows"]
        return (
            sum(row["key"].endswith("/host") for row in rows)
            == get_ring_status(host)["counts"]["alive"]
        )

    host.until("the host knows the versions of its peers", has_facts)
    run(host, "ring", "lock", path, **variables)


def list_documents(host):
    rows = [
        row
        for kind in ("group/", "ring/")
        for row in host.send_command("ring records", prefix=kind)["rows"]
    ]
    return {(row["key"], row["version"]) for row in rows if row["key"] != "ring/join"}


def send_remotely(host, target, request, token=""):
    call = {"token": token, "on": target, "id": os.urandom(16).hex(), "request": request}
    return host.send_command("remote", call=call)


def get_challenge(host, target, request):
    with pytest.raises(DeniedError) as caught:
        send_remotely(host, target, request)
    return bytes.fromhex(caught.value.data["challenge"])


def test_stolen_host_cannot_change_the_ring_or_read_secrets_of_other_hosts(tmp_path, users):
    with start_ring(tmp_path, 4) as hosts:
        first, second, _, stolen = hosts
        for host in (first, second):
            host.load(WEB)
        lock_ring(first, users.write_file("ann"))
        run(first, "--on", "h3", "svc", "load", WEB, "--group", "other")
        token = json.loads(run(first, "sup", "token", "create", "--role=administer", "--json"))
        # h3, which will be stolen, may read the first password but not the second. It keeps copies
        # of the old records to replay them later.
        old_records = []
        for word, readers in (("one", "h0,h1,h3"), ("two", "h0,h1")):
            run(first, "config", "apply", GROUP, f"word={word}")
            run(
                first,
                "config",
                "apply",
                "--secret",
                GROUP,
                "password",
                "--for",
                readers,
                stdin=word,
            )
            stolen.until(
                "the documents have replicated",
                lambda: list_documents(stolen) == list_documents(first),
            )
            old_records += StolenHost(stolen.settings, "prod").records.iter_all()
        own_secret = ("config", "apply", "--secret", "web.other", "password", "--for", "h3")
        run(stolen, *own_secret, stdin="its own")
        for host in hosts:
            host.until(
                "all hosts have the same documents",
                lambda host=host: list_documents(host) == list_documents(stolen),
            )
        documents, pid = list_documents(first), first.service_status("web")["pid"]

        # The thief disables the lock on h3 and gossips forged documents.
        users.log_in("thief")
        thief = StolenHost(stolen.settings, "prod")
        victim = bytes.fromhex(get_ring_status(second)["member"])
        forgeries = thief.forge_documents(GROUP, victim, old_records)
        # A host stores few versions of each key, so it offers one forgery of each at a time.
        by_key = groupby(
            sorted(forgeries, key=lambda record: record.key), lambda record: record.key
        )
        variants = [list(records) for key, records in by_key if key != "ring/keys"]
        for index in (0, len(variants[0]) // 2, -1):
            planted = [records[index % len(records)] for records in variants]
            thief.disable_lock([*planted, thief.forge_list(users.get_line("thief"))])
            refusals = count_refusals(hosts[:-1])
            stolen.kill_supervisor()
            stolen.send_command("ring join", addresses=[get_ring_status(first)["address"]])
            until(
                "the forgeries are refused",
                lambda before=refusals: count_refusals(hosts[:-1]) > before,
            )
        # The thief runs commands on h3, and then sends unsigned commands to another host.
        run(stolen, "ring", "key", "add", "--wait", "0.1", code=7)  # No other host confirms it.
        stolen.send_command("ring depart", member="h1")
        stolen.send_command(
            "config apply", group=GROUP, body=b'word = "evil"', replace=True, wait_s=0
        )
        for command, role in list_required_roles().items():
            if role is OperatorRole.VIEW or command.split()[-1] in ("pause", "abort", "rollback"):
                continue
            for bearer in ("", token["token"]):
                assert send_directly(second, command, bearer) == ErrorCode.SIGNATURE_REQUIRED

        # Nothing has changed on the other hosts.
        for host in hosts[:-1]:
            assert list_documents(host) == documents
            assert [row["name"] for row in host.send_command("ring operators")["operators"]] == [
                "ann"
            ]
        assert first.service_status("web")["pid"] == pid
        assert not get_ring_status(second)["departed"]
        # The stolen key decrypts only the secret that is meant for h3.
        records = StolenHost(first.settings, "prod").records
        assert sealed.read(records, thief.key, "web.other/password") == "its own"
        with pytest.raises(DeniedError):
            sealed.read(records, thief.key, f"{GROUP}/password")


def count_refusals(hosts):
    return sum(
        get_ring_status(host)["counters"].get("refused record unapproved", 0) for host in hosts
    )


def send_directly(host, command, token):
    """Deliver a remote command to a host as any member could, and return the error code."""
    with pytest.raises(SteadError) as caught:
        send_remotely(host, "", {"command": command, "group": GROUP, "name": "web"}, token)
    return caught.value.error_code


def test_a_signed_command_runs_once_and_only_where_the_operator_sent_it(tmp_path, users):
    with start_ring(tmp_path, 3) as (first, second, third):
        for host in (second, third):
            host.load(WEB)
        lock_ring(first, users.write_file("ann"))
        stop = {"command": "stop", "name": "web"}

        def sign(target, challenged):
            signature = sign_request(get_challenge(first, challenged, stop), stop, target=target)
            return {**stop, "signature": signature}

        # h2 refuses a request that was signed for h1, and one that was altered after signing.
        for request in (sign("h1", "h2"), {**sign("h2", "h2"), "command": "unload"}):
            with pytest.raises(DeniedError):
                send_remotely(first, "h2", request)
        assert third.service_status("web")["state"] == "ready"
        # A valid request works on h1 (`second`), but cannot be replayed.
        signed = sign("h1", "h1")
        assert send_remotely(first, "h1", signed)["state"] == "down"
        second.send_command("start", name="web")
        with pytest.raises(DeniedError):
            send_remotely(first, "h1", signed)
        assert second.service_status("web")["state"] == "ready"


def test_an_rsa_key_in_an_agent_works_through_a_gateway_without_a_token(tmp_path, users):
    key = tmp_path / "rsa"
    subprocess.run(["ssh-keygen", "-q", "-t", "rsa", "-b", "4096", "-N", "", "-f", key], check=True)
    with ExitStack() as stack:
        first, second = stack.enter_context(start_ring(tmp_path, 2))
        socket_path = f"{tmp_path}/agent"
        agent = subprocess.Popen(["ssh-agent", "-D", "-a", socket_path], stdout=subprocess.DEVNULL)
        stack.callback(agent.wait)
        stack.callback(agent.terminate)
        until("the agent listens", lambda: os.path.exists(socket_path))  # noqa: PTH110
        variables = {"SSH_AUTH_SOCK": socket_path}
        subprocess.run(["ssh-add", "-q", key], env={**os.environ, **variables}, check=True)
        key.unlink()
        lock_ring(first, f"{key}.pub", **variables)
        # `because` holds the message of a journal entry.
        lines = (entry["because"] for entry in read_journal_entries(first))
        (url,) = (line.split()[-1] for line in lines if line.startswith("listening on http"))
        variables |= {"STEAD_SUP_URL": url, "STEAD_ROOT": str(tmp_path / "laptop")}
        rolling = ("--strategy=rolling", "--min-healthy-time=1s")
        run(first, "--on", "h1", "svc", "load", WEB, *rolling, **variables)
        second.until_state("web", "ready")
        run(first, "--on", "h1", "config", "apply", GROUP, "word=second", **variables)
        first.until(
            "the rollout is done",
            lambda: first.send_command("deploy status", group=GROUP)["result"] == "done",
        )
        assert "h1" in run(first, "--on", "all", "svc", "status", **variables)
        del variables["SSH_AUTH_SOCK"]
        run(first, "--on", "h1", "svc", "status", code=DeniedError.exit_code, **variables)


def test_a_certificate_is_renewed_without_an_operator(tmp_path, users):
    with start_ring(tmp_path, 2) as (first, second):
        second.load(WEB)
        lock_ring(first, users.write_file("ann"))
        run(first, "certificate", "authority", GROUP, "internal", "--for", "h1")
        run(first, "certificate", "add", GROUP, "www.example.org")
        key = f"group/{GROUP}/secret/certificate.www.example.org"

        def get_version():
            return dict(list_documents(first)).get(key)

        first.until("the certificate is issued", get_version)
        issued = get_version()
        users.log_in("nobody")
        run(second, "certificate", "renew", GROUP, "www.example.org")
        first.until("the certificate is renewed", lambda: get_version() != issued)
