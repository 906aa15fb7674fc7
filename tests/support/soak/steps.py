"""The steps of the soak test. Each one gets the system and the seed's random numbers."""

import shutil
import time
from contextlib import contextmanager
from dataclasses import replace

from stead.hosts.restore_time import format_at
from supervisor.base import clock
from tests.support.lab.lab import NEW_BOOT_ID
from tests.support.lab.laptop import Exit
from tests.support.soak import rules
from tests.support.soak.commits import Defect, Edition
from tests.support.soak.rules import Restore, Rule, require

DEFECTS = [defect for defect in Defect if defect is not Defect.NONE]
# The shortest fault outlasts a lease, so that the status must know of it.
FAULT_S = (35, 60)
PARTITION = """
table inet partition {{
    chain input {{ type filter hook prerouting priority -400; ip saddr {{ {others} }} drop; }}
    chain output {{ type filter hook postrouting priority 400; ip daddr {{ {others} }} drop; }}
}}
"""


def draw_edition(system, random, defect=Defect.NONE):
    """Return an edition that changes the API, nginx or both."""
    number, head = next(system.edition_numbers), system.head
    editions = [Edition(number, head.proxy), Edition(head.api, number), Edition(number, number)]
    return replace(random.choice(editions), defect=defect)


def draw_host(system, random):
    """Return the database's leader in half of all cases."""
    leader = system.find_leader()
    others = [host for host in system.hosts if host != leader]
    return random.choice([leader, leader, *others])


def apply_unnoticed(system):
    began_at = clock.wall()
    system.apply()
    failed = [item for item in system.observers.writes if item.error and item.began_at > began_at]
    require(not failed, Rule.NO_INTERRUPTION, f"{len(failed)} have failed, such as {failed[:3]}")


def commit_good(system, random):
    system.commit(draw_edition(system, random))
    apply_unnoticed(system)


def commit_bad(system, random, defect=None):
    system.commit(draw_edition(system, random, defect or random.choice(DEFECTS)))
    apply_unnoticed(system)


def revert(system, random):
    if system.parent in (None, system.head):
        commit_good(system, random)
    system.revert()
    apply_unnoticed(system)


@contextmanager
def lasting_fault(system, random, host):
    """Let the fault of a host last, sometimes with a commit meanwhile. The block ends the fault."""
    time.sleep(random.uniform(*FAULT_S))
    system.check_leaders()
    system.check_status_fails(f"{host} is unreachable")
    others = [other for other in system.hosts if other != host]
    system.check_displays_fail(others, has_incident=True)
    system.wait("the other hosts serve", lambda: all(map(system.observers.write_to, others)))
    has_commit = random.random() < 1 / 3
    if has_commit:
        system.commit(draw_edition(system, random))
        code = system.run("apply", "--yes", "--wait=20")
        require(code != 0, Rule.NO_FALSE_SUCCESS, f"apply succeeds without {host}")
    yield
    if has_commit:
        system.apply()


def cut_power(system, random):
    host = draw_host(system, random)
    system.lab.power_off(host)
    with lasting_fault(system, random, host):
        system.lab.power_on(host, NEW_BOOT_ID)


def partition(system, random, host=None):
    """Separate a host from the others. The client and the operator still reach all of them."""
    host = host or draw_host(system, random)
    others = ", ".join(system.lab.address(other) for other in system.hosts if other != host)
    system.lab.run_nft(host, PARTITION.format(others=others))
    with lasting_fault(system, random, host):
        system.lab.run_nft(host, "delete table inet partition")


def lose_host(system, random):
    lab, lost = system.lab, draw_host(system, random)
    lab.power_off(lost)
    shutil.rmtree(lab.get_directory(lost))
    with lasting_fault(system, random, lost):
        (system.hosts[system.hosts.index(lost)],) = lab.boot(1)
        system.commit_hosts()
        system.apply()


def reboot(system, random):
    host = draw_host(system, random)
    with system.laptop.start("host", "reboot", host, "--yes") as command:
        system.wait("it reboots", lambda: system.lab.complete_reboots() or command.poll())
        print(command.communicate()[0])
    require(command.returncode == 0, Rule.NO_FALSE_FAILURE, f"exit code {command.returncode}")
    system.check_serving()


def restore(system, random):
    """Return the database to a recent moment."""
    age_s = random.uniform(5, 15)

    def try_restore():
        moment = clock.wall()
        time.sleep(age_s)
        began_at = clock.wall()
        code = system.run("restore", "--service=postgresql", f"--at={format_at(moment)}", "--yes")
        if code == Exit.NOT_FOUND:  # A new leader archives its log only after a base backup.
            return None
        return code, Restore(moment, began_at, clock.wall())

    code, attempt = system.wait("a recent moment can be restored", try_restore)
    require(code == 0, Rule.NO_FALSE_FAILURE, f"restore exits with {code}")
    system.restores.append(attempt)
    system.check_serving()
    writes, stored = list(system.observers.writes), system.read_numbers()
    survivors = rules.list_survivors(writes, stored, attempt)
    require(not survivors, Rule.NO_FALSE_SUCCESS, f"the restore has kept {survivors[:3]}")


STEPS = (commit_good, commit_bad, revert, cut_power, partition, lose_host, reboot, restore)


def draw_steps(random):
    """Yield steps forever. Each pass has every step, so that a short run misses none."""
    while True:
        yield from random.sample(STEPS, len(STEPS))
