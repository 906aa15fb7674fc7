"""Test changes that are made concurrently on both sides of a network partition.

When the partition heals, the changes are merged. If that is impossible, one wins and the
"displaced" one is reported as a conflict. `word` and `password` are settings of the test service,
and a secret's readers are the hosts that can decrypt it.
"""

import json
from unittest.mock import patch

import pytest

from steadlib.errors import DeniedError, NotFoundError
from supervisor.model.secrets import sealed
from tests.support.errors import assert_error
from tests.support.sim.fleet.commands import (
    GROUP,
    configure,
    list_conflicts,
    list_incidents,
    list_readers,
    run,
    set_password,
    start_web,
)
from tests.support.sim.fleet.fleet import simulated_fleet

pytestmark = [pytest.mark.simulation, pytest.mark.long]


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        yield fleet


@pytest.mark.parametrize("strategy", ["none", "rolling"])
@pytest.mark.parametrize("partition_s", [0, 120])
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_changes_to_different_keys_both_take_effect(tmp_path, strategy, partition_s, seed):
    with simulated_fleet(tmp_path, seed=seed) as fleet:
        a, b = start_web(fleet, strategy)
        fleet.partition([a], [b])
        configure(a, 'word = "from a"')
        configure(b, 'password = "from b"')
        fleet.wait(partition_s)
        fleet.heal()
        fleet.until_serving(word="from a", password="from b")
        fleet.wait(60)
        assert list_conflicts(a) == list_conflicts(b) == []
        fleet.until_serving(word="from a", password="from b")


@pytest.mark.parametrize("keep", ["current", "displaced"])
def test_changes_to_one_key_are_a_conflict_until_an_operator_resolves_it(fleet, keep):
    a, b = start_web(fleet)
    fleet.partition([a], [b])
    configure(a, 'word = "from a"')
    # Two changes give b the higher revision, so its value wins.
    configure(b, 'word = "draft"')
    configure(b, 'word = "from b"')
    fleet.heal()
    fleet.until_serving(word="from b")
    fleet.until("an incident is opened", lambda: "degraded" in list_incidents(b))
    # The conflict survives an unrelated change and a reboot.
    configure(a, 'password = "unrelated"')
    a.restart()
    fleet.wait(60)
    (row,) = list_conflicts(a)
    # The conflict names the key and the displaced host. Values are shown only with --reveal.
    assert (row["keys"], row["host"].split()[0], "values" in row) == (["word"], "h1", False)
    assert "from a" in run(b, "ring", "conflicts", "--reveal")
    assert row["id"] in run(b, "ring", "status")
    assert row["id"] in b.stead("svc", "status").stderr

    run(b, "ring", "resolve", row["id"], "--keep", keep)
    fleet.until_serving(word="from b" if keep == "current" else "from a", password="unrelated")
    fleet.until("the incident is resolved", lambda: "degraded" not in list_incidents(a))
    fleet.add_host()
    fleet.wait(60)
    assert [list_conflicts(host) for host in fleet.hosts] == [[], [], []]


def test_change_reverted_on_one_side_is_not_reapplied_by_the_other(fleet):
    a, b = start_web(fleet)
    configure(a, 'word = "now"')
    fleet.until_serving(word="now")
    fleet.partition([a], [b])
    configure(a, 'word = "then"')
    configure(b, 'word = "then"')
    configure(b, 'word = "now"')
    fleet.heal()
    fleet.wait(60)
    assert [row["keys"] for row in list_conflicts(a)] == [["word"]]
    fleet.until_serving(word="now")


def test_concurrent_rollouts_of_different_releases_conflict(fleet):
    a, b = start_web(fleet, "rolling")
    releases = [fleet.publish(f"t/web/{number}", channel="other") for number in (2, 3)]
    fleet.partition([a], [b])
    for host, release in zip((a, b), releases, strict=True):
        run(host, "rollout", "start", GROUP, "--release", release, "--wait=0")
    fleet.wait(1200)
    fleet.heal()
    fleet.wait(600)
    # The document `change` stores the group's rollout.
    assert [row["document"] for row in list_conflicts(a)] == [f"group/{GROUP}/change"]


def test_displaced_release_is_a_conflict_even_if_a_config_change_followed_it(fleet):
    a, b = start_web(fleet, "rolling")
    release = fleet.publish("t/web/2", channel="other")
    fleet.isolate(a)
    fleet.wait(60)
    run(a, "rollout", "start", GROUP, "--release", release, "--wait=0")
    fleet.wait(1200)
    configure(a, 'word = "from a"')
    # The other side makes more changes, so that its rollout wins.
    for number in range(4):
        configure(b, f'password = "{number}"')
        fleet.wait(600)
    fleet.heal()
    fleet.wait(600)
    assert not b.serves(release=release)
    # The document `change` stores the group's rollout.
    assert [row["document"] for row in list_conflicts(a)] == [f"group/{GROUP}/change"]


def test_concurrent_uploads_conflict_only_if_their_contents_differ(fleet):
    a, b = start_web(fleet)
    fleet.partition([a], [b])
    for host in (a, b):
        host.send_command("file upload", group=GROUP, name="same", data=b"same", wait_s=0)
        host.send_command("file upload", group=GROUP, name="own", data=host.name.encode(), wait_s=0)
    fleet.heal()
    fleet.wait(90)
    (row,) = list_conflicts(a)
    assert row["document"] == f"group/{GROUP}/file/own"
    run(a, "ring", "resolve", row["id"], "--keep", "displaced")
    # Each host uploaded its own name, so the file must now hold the displaced host's name.
    expected = row["host"].split()[0].encode()
    for host in (a, b):
        path = host.root.path / "svc/web/files/own"
        fleet.until("the file is replaced", lambda path=path: path.read_bytes() == expected)


def test_token_revocation_is_permanent_and_reports_unconfirmed_hosts(fleet):
    a, b, c = fleet.add_hosts(3)
    fleet.wait(10)
    started_at = fleet.now
    first, second = (
        a.send_command("sup token create", name=name)["token"] for name in ("one", "two")
    )
    # Creating tokens does not wait for other hosts. Revoking one waits briefly for them to confirm.
    assert fleet.now - started_at < 0.1
    assert a.send_command("sup token revoke", id=first)["unconfirmed"] == []
    assert fleet.now - started_at < 2
    assert not any(host.internals.remote.is_operator(first) for host in (b, c))

    fleet.isolate(c)
    (unconfirmed,) = a.send_command("sup token revoke", id=second)["unconfirmed"]
    assert unconfirmed.startswith("h3")
    # The isolated host's newer token list still has the revoked token, but must not restore it.
    late = [c.send_command("sup token create", name="late")["token"] for _ in range(3)]
    fleet.heal()
    fleet.wait(90)
    for host in fleet.hosts:
        assert [row["name"] for row in host.send_command("sup token list")] == ["late"] * len(late)


@pytest.mark.parametrize("kind", ["sup", "ring"])
def test_a_revocation_fails_until_every_host_has_confirmed_it(fleet, kind):
    a, b = fleet.add_hosts(2)
    fleet.wait(10)
    token = json.loads(run(a, kind, "token", "create", "--json"))
    command = (kind, "token", "revoke", token["id"], "--json")
    fleet.wait(5)
    fleet.isolate(b)
    for _ in range(2):
        with patch("sys.argv", ["stead", *command]):  # Errors look for --json there.
            result = a.stead(*command)
        assert_error(result, "change_unconfirmed", hosts=json.loads(result.stdout)["unconfirmed"])
    fleet.heal()
    fleet.wait(60)
    assert json.loads(run(a, *command))["unconfirmed"] == []
    assert token["id"] not in run(b, kind, "token", "list")
    assert a.stead(kind, "token", "revoke", "0123456789ab").returncode == NotFoundError.exit_code


@pytest.mark.parametrize("has_departed", [False, True])
def test_a_host_that_restarts_alone_misses_only_the_peers_that_remain(fleet, has_departed):
    a, b = fleet.add_hosts(2)
    token = a.send_command("sup token create", name="ann")
    fleet.wait(10)
    b.power_off()
    fleet.wait(60)
    if has_departed:
        run(a, "ring", "depart", b.name)
        fleet.wait(10)  # A power cut loses the writes that are still queued.
    a.power_off()
    a.power_on()
    a.until("the host is up", lambda: a.is_up)
    reply = a.send_command("sup token revoke", id=token["id"])
    assert len(reply["unconfirmed"]) == (0 if has_departed else 1)


def test_concurrent_secret_update_does_not_restore_a_removed_reader(fleet):
    a, b, c = fleet.add_hosts(3)
    fleet.wait(10)
    set_password(a, "old", "--for", "h1,h2,h3")
    fleet.wait(5)
    fleet.partition([a], [b, c])
    a.send_command("config secret-readers", group=GROUP, remove=["h3"])
    set_password(b, "new")
    fleet.heal()
    fleet.wait(90)
    assert (list_readers(b), list_conflicts(b)) == (["h1", "h2"], [])
    assert read_password(a) == "new"
    with pytest.raises(DeniedError):
        read_password(c)

    a.send_command("config secret-readers", group=GROUP, add=["h3"])
    fleet.wait(60)
    assert read_password(c) == "new"


def test_readers_that_are_added_concurrently_are_all_kept(fleet):
    a, b, _, _ = fleet.add_hosts(4)
    fleet.wait(10)
    set_password(a, "old", "--for", "h1,h2")
    fleet.wait(5)
    fleet.isolate(a)
    a.send_command("config secret-readers", group=GROUP, add=["h3"])
    b.send_command("config secret-readers", group=GROUP, add=["h4"])
    fleet.heal()
    fleet.wait(90)
    assert (list_readers(b), list_conflicts(b)) == (["h1", "h2", "h3", "h4"], [])


def read_password(host):
    return sealed.read(
        host.internals.records, host.internals.ring.identity.key, f"{GROUP}/password"
    )
