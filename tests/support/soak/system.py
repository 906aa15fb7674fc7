"""examples/three-tier on test hosts, with a model of what it should serve.

`head` is the edition of the last commit, and `serving` the last good one that was applied. Every
check compares an exit code, a dashboard or a list of incidents with that model, and with what the
client gets.
"""

from functools import partial
from http.client import HTTPException
from itertools import count

import psycopg

from hart.toml import dumps
from tests.support.lab.fleet_tutorial import copy_example
from tests.support.lab.laptop import Exit
from tests.support.soak import rules
from tests.support.soak.commits import Edition, build_fleet_file, render_program
from tests.support.soak.displays import Displays
from tests.support.soak.observers import PASSWORD, Observers
from tests.support.soak.rules import Rule, ViolationError, require
from tests.support.waiting import NOT_READY, until

RECOVERY_S = 420  # The status reports repeated crashes for five minutes.
DISPLAY_DELAY_S = 30  # The hosts repeat their checks twice in this time.
CREDENTIALS = {
    "STEAD_SECRET_SHOP_PASSWORD": PASSWORD,
    "STEAD_BACKUP_KEY": "5f" * 32,
    "STEAD_BACKUP_ACCESS_KEY_ID": "id",
    "STEAD_BACKUP_SECRET_ACCESS_KEY": "secret",
}


class System:
    def __init__(self, laptop):
        self.laptop, self.lab = laptop, laptop.lab
        self.hosts = self.lab.boot(3)
        self.observers = Observers(self.lab, self.hosts)
        self.displays = Displays(self.lab)
        self.head = self.serving = Edition()
        self.parent = None  # The edition before the last commit, unless that changed the hosts.
        self.edition_numbers = count(1)
        self.restores = []
        self._bucket = self.lab.create_bucket("backups")
        laptop.env |= CREDENTIALS
        copy_example(laptop)

    # --- Operations

    def commit(self, edition):
        self.parent, self.head = self.head, edition
        folder = self.laptop.folder
        (folder / "api/app/orders.py").write_text(render_program(edition))
        file = build_fleet_file(edition, self.hosts, self._bucket)
        (folder / "fleet.toml").write_text(dumps(file))
        self.laptop.commit()

    def commit_hosts(self):
        self.commit(self.head)
        self.parent = None

    def revert(self):
        self.laptop.git("revert", "--no-edit", "HEAD")
        self.parent, self.head = self.head, self.parent

    def run(self, *arguments):
        return self.laptop.run(*arguments, code=None).returncode

    def apply(self):
        """Apply the last commit. The fleet must be in its final state when the command exits."""
        code = self.run("apply", "--yes")
        if self.head.is_good:
            require(code == 0, Rule.NO_FALSE_FAILURE, f"apply exits with {code}")
            self.serving = self.head
        else:
            require(code != 0, Rule.NO_FALSE_SUCCESS, f"apply accepts {self.head}")
            require(code == Exit.SERVICE_FAILED, Rule.NO_FALSE_FAILURE, f"apply exits with {code}")
        self.check_serving()

    def find_leader(self):
        (leader,) = self.wait("a server leads", self.observers.list_primaries)
        return leader

    def wait(self, what, check, *, within_s=RECOVERY_S, rule=Rule.NO_FALSE_FAILURE):
        errors = (*NOT_READY, HTTPException, psycopg.Error)
        try:
            return until(what, check, within_s=within_s, retry_on=errors, interval_s=1)
        except AssertionError as error:
            raise ViolationError(rule, error) from None

    # --- Checks

    def list_unserved(self):
        """Write through every host, and return what each one does other than the model says."""
        problems = {}
        for host in self.hosts:
            try:
                if (edition := self.observers.write_to(host)) != self.serving:
                    problems[host] = f"serves {edition}, not {self.serving}"
            except (OSError, HTTPException) as error:
                problems[host] = repr(error)
        return problems

    def check_serving(self):
        problems = self.list_unserved()
        require(not problems, Rule.NO_FALSE_SUCCESS, problems)

    def check_status_fails(self, reason):
        require(self.run("status") != 0, Rule.NO_FALSE_SUCCESS, f"status hides that {reason}")

    def check_displays_fail(self, hosts, *, has_incident):
        """Require that these hosts show a fault that the status has just reported."""
        options = {"within_s": DISPLAY_DELAY_S, "rule": Rule.NO_FALSE_SUCCESS}
        for host in hosts:
            self.wait(
                f"{host} shows it", partial(self.displays.list_page_problems, host), **options
            )
            if has_incident:
                self.wait(
                    f"{host} lists it", partial(self.displays.list_incidents, host), **options
                )

    def check_displays_pass(self):
        def is_clear(host):
            shown = [*self.displays.list_page_problems(host), *self.displays.list_incidents(host)]
            assert not shown, shown
            return True

        for host in self.hosts:
            self.wait(f"{host} shows no fault", partial(is_clear, host), within_s=DISPLAY_DELAY_S)

    def settle(self):
        """Wait for the end of a fault's effects. A status that reports it must be right at once."""
        if self.head == self.serving:
            self.wait("the status is good", self._is_status_good)
            self.check_serving()
            self.check_displays_pass()
        else:
            self.wait("every host serves", lambda: not self.list_unserved())
            self.wait("the database has all its members", self._has_all_members)
            self.check_status_fails("the last commit is not in force")
            self.check_displays_fail(self.hosts, has_incident=False)  # The client is served.

    def _is_status_good(self):
        # The status asks for this after a failover. The soak test does its own review of the data.
        for host in self.hosts:
            self.lab.run(host, "rm -rf /hab/svc/postgresql/data/pgdata.diverged*")
        return self.run("status") == 0

    def _has_all_members(self):
        return all(self.observers.query(host, "SELECT 1") for host in self.hosts)

    def read_numbers(self):
        return set(self.observers.query(self.find_leader(), "SELECT number FROM orders"))

    def check_leaders(self):
        rivals = self.observers.rival_leaders
        require(not rivals, Rule.ONE_LEADER, rivals[:3])

    def check_writes(self):
        writes = list(self.observers.writes)  # Later ones may be missing from the query's result.
        lost = rules.list_lost(writes, self.read_numbers(), self.restores)
        require(not lost, Rule.NO_LOST_WRITE, f"{len(lost)} are missing, such as {lost[:3]}")
