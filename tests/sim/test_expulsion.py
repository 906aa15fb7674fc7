"""Test `stead ring expel`, which removes a compromised host from the ring (the cluster).

An expulsion replaces the ring's encryption key. Every other host must get the new key
automatically, even if it is offline at the time. Hosts are named h1, h2 and so on, in launch order.
"""

import json
import shutil

import pytest

from steadlib.errors import ConflictError
from supervisor.features.snapshots.content import decrypt
from supervisor.model.secrets import sealed
from tests.support.sim.fleet.commands import GROUP, configure, list_readers, run, set_password
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.patches import forget_stopped_hosts

pytestmark = [pytest.mark.simulation, pytest.mark.long]


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path, auto_scaling=False) as fleet:
        yield fleet


def get_keys(host):
    return set(host.internals.ring.keyring.keys)


def stop_until_forgotten(fleet, host):
    """Shut a host down, and wait until it is in no other host's member table."""
    member_id = host.internals.ring.identity.key.id
    tables = [other.internals.ring.members for other in fleet.hosts if other is not host]
    host.shut_down()
    fleet.until(
        "the host is forgotten", lambda: all(member_id not in table.by_id for table in tables)
    )


def assert_locked_out(fleet, expelled, remaining):
    """Assert that the remaining hosts share one ring key, which no expelled host has."""
    fleet.until(
        "the remaining hosts see each other",
        lambda: all(
            len(host.internals.ring.list_peers()) == len(remaining) - 1 for host in remaining
        ),
        within_s=120,
    )
    assert len(set().union(*map(get_keys, remaining))) == 1
    for host in expelled:
        assert get_keys(host).isdisjoint(get_keys(remaining[0]))
        stored = b"".join(record.body or b"" for record in host.internals.records.iter_all())
        assert not any(key in stored for key in get_keys(remaining[0]))


def test_expelled_host_loses_access_without_restarting_other_services(fleet):
    fleet.publish("t/web/1")
    fleet.load("t/web")
    a, b, c, stolen = fleet.add_hosts(4)
    fleet.until_serving()
    set_password(a, "old", "--for", "h1,h2,h3,h4")
    fleet.until_serving(password="old")
    stolen.send_command("sup token create", name="back-door", role="administer")
    stolen.send_command("ring token create")
    fleet.wait(30)
    process_count = len(fleet.processes)

    reply = json.loads(run(a, "ring", "expel", "h4", "--json"))
    # All three remaining hosts have the new key. The reply lists the secrets that h4 could read.
    assert (len(reply["members"]), reply["waiting_for"], reply["absent"]) == (3, [], [])
    assert [(secret["group"], secret["key"]) for secret in reply["secrets"]] == [
        (GROUP, "password")
    ]
    # The expelled host's change has no effect, and its tokens and secret access are revoked.
    configure(stolen, 'word = "evil"')
    stolen.restart()
    fleet.wait(120)
    assert_locked_out(fleet, [stolen], [a, b, c])
    assert [
        process.host for process in fleet.processes[process_count:] if process.host != "h4"
    ] == []
    assert b.send_command("sup token list") == b.send_command("ring token list")["rows"] == []
    assert list_readers(c) == ["h1", "h2", "h3"]
    assert not any(host.serves(word="evil") for host in (a, b, c))


@pytest.mark.parametrize("absence", ["power cut", "partition", "shutdown"])
@forget_stopped_hosts(after_s=90)
def test_a_host_that_missed_two_expulsions_catches_up(fleet, absence):
    a, b, absent, first, second = fleet.add_hosts(5)
    fleet.wait(30)
    if absence == "power cut":
        absent.power_off()
    elif absence == "shutdown":
        stop_until_forgotten(fleet, absent)
    else:
        fleet.isolate(absent)
    fleet.wait(60)
    a.restart()
    fleet.wait(30)
    assert a.send_command("ring expel", member="h4")["absent"] == ["h3"]
    b.send_command("ring expel", member="h5")
    if absence == "partition":
        fleet.heal()
    else:
        absent.power_on()
    fleet.wait(5)
    assert_locked_out(fleet, [first, second], [a, b, absent])
    absent.restart()
    assert_locked_out(fleet, [first, second], [a, b, absent])


def test_returning_host_gets_the_new_key_while_the_expelled_host_is_reachable(fleet):
    a, b, absent, _ = fleet.add_hosts(4)
    fleet.wait(30)
    absent.shut_down()
    fleet.wait(10)
    a.send_command("ring expel", member="h4")
    fleet.wait(10)
    absent.power_on()
    fleet.wait(5)
    assert get_keys(absent) == get_keys(b)


@pytest.mark.parametrize("partition_s", [0, 60])
def test_concurrent_expulsions_lock_out_both_hosts(fleet, partition_s):
    a, x, b, y = fleet.add_hosts(4)
    fleet.wait(30)
    fleet.partition([a, x], [b, y])
    a.send_command("ring expel", member="h4", wait_s=0)
    b.send_command("ring expel", member="h2", wait_s=0)
    fleet.wait(partition_s)
    fleet.heal()
    fleet.wait(180)
    assert_locked_out(fleet, [x, y], [a, b])


def test_an_expelled_host_cannot_make_the_others_adopt_its_own_key(fleet):
    a, b, stolen = fleet.add_hosts(3)
    fleet.wait(30)
    a.send_command("ring expel", member="h3")
    keys = get_keys(a)
    stolen.send_command("ring expel", member="h1", wait_s=0)
    fleet.wait(180)
    assert get_keys(a) == get_keys(b) == keys
    assert_locked_out(fleet, [stolen], [a, b])


@forget_stopped_hosts(after_s=90)
def test_a_host_that_stopped_before_the_expelling_host_joined_catches_up(fleet):
    a, absent, stolen = fleet.add_hosts(3)
    fleet.wait(30)
    stop_until_forgotten(fleet, absent)
    new = fleet.add_host()
    fleet.wait(30)
    new.send_command("ring expel", member="h3")
    absent.power_on()
    fleet.wait(5)
    assert_locked_out(fleet, [stolen], [a, new, absent])


@pytest.mark.parametrize("is_excluded_first", [True, False])
def test_manually_excluded_host_cannot_fetch_the_new_key(fleet, is_excluded_first):
    a, b, excluded, stolen = fleet.add_hosts(4)
    fleet.wait(30)
    excluded.power_off()
    fleet.wait(60)
    if not is_excluded_first:
        a.send_command("ring expel", member="h4")
    # Rotate the key manually, and exclude the host that is offline.
    old = a.internals.ring.keyring.primary_id.hex()
    a.send_command("ring key use", key=a.send_command("ring key add")["key"])
    a.send_command("ring key remove", key=old, exclude=True)
    if is_excluded_first:
        a.send_command("ring expel", member="h4")
    excluded.power_on()
    fleet.wait(120)
    assert_locked_out(fleet, [excluded, stolen], [a, b])


def test_tokens_sent_by_an_expelled_host_to_a_partitioned_member_are_revoked(fleet):
    a, cut_off, stolen = fleet.add_hosts(3)
    fleet.wait(30)
    fleet.isolate(a)
    a.send_command("ring expel", member="h3", wait_s=0)
    token = stolen.send_command("sup token create", name="back-door", role="administer")["token"]
    stolen.send_command("ring token create")
    fleet.until("the token arrives", lambda: cut_off.internals.remote.is_operator(token))
    own_token = a.send_command("sup token create", name="ann")["token"]
    fleet.heal()
    fleet.step_until("the key arrives", lambda: get_keys(cut_off) == get_keys(a))
    # Check as soon as the new key has arrived, and again a minute later.
    for _ in range(2):
        for host in (a, cut_off):
            assert not host.internals.remote.is_operator(token)
            assert host.send_command("ring token list")["rows"] == []
        fleet.wait(60)
    assert cut_off.internals.remote.is_operator(own_token)


def test_a_host_cannot_expel_itself(fleet):
    with pytest.raises(ConflictError):
        fleet.add_host().send_command("ring expel", member="h1")


def test_both_copies_of_a_generated_password_are_rotated(fleet):
    a, _ = fleet.add_hosts(2)
    fleet.wait(10)
    copies = [("shop.default", "redis.password"), ("shop-redis.default", "password")]
    for group, key in (*copies, ("shop.default", "api_key")):
        run(
            a, "config", "apply", "--secret", group, key, "--no-wait", "--for", "h1,h2", stdin="old"
        )
    run(a, "ring", "expel", "h2", "--rotate")

    def read(group, key):
        return sealed.read(a.internals.records, a.internals.ring.identity.key, f"{group}/{key}")

    # Both copies have the same new value. The API key is not generated, so it stays unchanged.
    assert read(*copies[0]) == read(*copies[1]) != read("shop.default", "api_key") == "old"
    assert len(sealed.get_stored_secret(a.internals.records, *copies[0]).readers) == 1


def test_the_snapshot_is_saved_again_with_the_new_key(tmp_path):
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        a, _, stolen = fleet.add_hosts(3)
        fleet.wait(90)
        configure(a, 'word = "kept"')
        fleet.wait(30)
        fleet.lose_host(stolen)
        a.send_command("ring expel", member="h3", wait_s=0)
        for host in fleet.hosts:
            host.kill_supervisor()
        fleet.wait(120)
        # `thing` only names the input in error messages.
        assert GROUP in decrypt(fleet.aws.snapshot, a.internals.ring.keyring, thing="").groups


def test_one_of_60_hosts_is_expelled_within_ten_seconds(fleet, monkeypatch):
    hosts = fleet.launch_hosts(60)
    fleet.until(
        "the ring has formed", lambda: all(len(h.internals.ring.list_peers()) == 59 for h in hosts)
    )
    fleet.wait(10)
    started_at = fleet.now
    switched_at = []
    for host in hosts[:-1]:
        keychain = host.internals.ring.keychain

        def apply_document(*arguments, apply=keychain.apply_document):
            switched_at.append(fleet.now - started_at)
            apply(*arguments)

        monkeypatch.setattr(keychain, "apply_document", apply_document)
    reply = hosts[0].send_command("ring expel", member="h60")
    print(
        f"locked out after {max(switched_at):.1f} s, confirmed after {fleet.now - started_at:.1f} s"
    )
    # All 59 remaining hosts have switched to the new key within ten seconds.
    assert (len(reply["members"]), max(switched_at) <= 10) == (59, True)
    assert get_keys(hosts[-1]).isdisjoint(get_keys(hosts[0]))


def readmit(fleet, member, host):
    """Expel a host, and give it the new key by hand, as `stead apply` does for a restored line."""
    run(member, "ring", "expel", host.name)
    host.shut_down()
    fleet.until("it is off", lambda: not host.is_powered)
    for path in member.root.keys.glob("*.sym.key"):
        shutil.copy(path, host.root.keys)
    host.power_on()
    fleet.until("it is back", lambda: len(member.internals.ring.list_peers()) == 3, within_s=120)
    fleet.wait(20)


def test_the_members_follow_an_expulsion_by_a_host_that_was_admitted_again(fleet):
    a, b, returned, stolen = fleet.add_hosts(4)
    fleet.wait(10)
    readmit(fleet, a, returned)

    run(returned, "ring", "expel", stolen.name)

    assert_locked_out(fleet, [stolen], [a, b, returned])


def test_a_host_that_was_admitted_again_can_miss_the_next_expulsion(fleet):
    a, b, returned, stolen = fleet.add_hosts(4)
    fleet.wait(10)
    readmit(fleet, a, returned)
    returned.power_off()
    fleet.wait(60)

    a.send_command("ring expel", member=stolen.name, wait_s=0)
    fleet.wait(30)
    returned.power_on()

    assert_locked_out(fleet, [stolen], [a, b, returned])
