"""Test `stead apply` on AWS with examples/three-tier, as docs/guides/aws.md describes it."""

from __future__ import annotations

import shutil
import sys
import time
from collections.abc import Callable
from functools import cached_property, partial
from pathlib import Path
from subprocess import TimeoutExpired

from self_test.aws_account import Account
from self_test.orders import VERSION_HEADER, OrderClient
from self_test.runner import Runner, StepError, poll

EXAMPLE = Path(__file__).parents[1] / "three-tier"
ARCHITECTURES = {"x86-64": "t3.small", "arm64": "t4g.small"}  # The instance type for each.
VCPUS = 10  # The depot, three hosts and a replacement have two each.
PROBES = 10  # This many requests reach both web hosts, between which the load balancer alternates.
RETRY_S = 300  # This is enough to reconnect, or to log in again in another terminal.
RETRY_INTERVAL_S = 15
HAS_CHANGES = 12  # The exit code of `stead apply --dry-run` for a fleet that does not exist yet.
# These are the prices with which `stead apply` estimates a fleet's cost.
COST = """
The test creates {ring} in account {account}, region {region}, and then deletes it.
  4 small instances          $0.083 per hour
  1 load balancer            $0.023
  6 public IPv4 addresses    $0.030
  135 GB of disks            $0.015
That is about $0.15 per hour in US East, and more in other regions. Allow one hour.
A private hosted zone adds up to $0.50.
"""
# One web host serves while the other is updated. The only database host has no standby, so its
# replacement can get the data only from the volume.
ENVIRONMENT = """
[environments.test]
fleet.aws = {{ account = "{account}", region = "{region}", zones = 2 }}
role.web.aws = {{ hosts = 2, instance_type = "{instance_type}" }}
role.db.aws = {{ hosts = 1, instance_type = "{instance_type}", volume_gib = 5 }}
service.nginx.load_balancers = ["aws-target-group:{ring}-8080"]
"""
# The user's own Git configuration may lack an identity, sign commits, or run hooks.
GIT_OPTIONS = (
    *("-c", "user.name=self-test"),
    *("-c", "user.email=self-test@example.org"),
    *("-c", "commit.gpgSign=false"),
    *("-c", "core.hooksPath=/dev/null"),
)
READ_ORDERS = (
    *("psql", "--host=/hab/svc/postgresql/data/pgdata", "--username=postgres", "--dbname=shop"),
    *("--no-align", "--tuples-only", "--command=SELECT number FROM orders"),
)


def replace_text(path: Path, old: str, new: str) -> None:
    text = path.read_text(encoding="utf-8")
    if text.count(old) != 1:
        raise StepError(
            f"cannot adapt {path.name}, which must contain {old!r} once; "
            "undo your changes to examples/three-tier"
        )
    path.write_text(text.replace(old, new), encoding="utf-8")


class FleetTest:
    """The steps for AWS. Everything that they create is named after the run's random ID."""

    def __init__(
        self, runner: Runner, account: str, region: str, architecture: str, *, yes: bool
    ) -> None:
        self.runner, self.account, self.architecture = runner, account, architecture
        self.is_cost_accepted = yes
        self.aws, self.name = Account(runner, region), f"selftest{runner.id}"
        self.ring = f"{self.name}-test"
        self.repository = runner.directory / self.name
        self.stead = partial(runner.run, "stead", cwd=self.repository)
        self.git = partial(runner.run, "git", *GIT_OPTIONS, cwd=self.repository)
        self.outputs: dict[str, str] = {}
        runner.private_values.append(account)
        runner.environ |= {"STEAD_ENV": "test", "STEAD_DEPLOYER": "self-test"}
        self.steps: dict[str, Callable[[], None]] = {
            "tools": partial(runner.note_versions, "stead", "aws", "git"),
            "cost": self.confirm_cost,
            "account": self.check_account,
            "quota": partial(self.aws.check_vcpus, VCPUS),
            "plan": self.plan,
            "apply": self.apply,
            "serve": self.serve,
            "update": self.update,
            "replace": self.replace_database_host,
        }
        self.removal_steps = {"account": self.check_account, "find": self.find_earlier_run}

    @cached_property
    def orders(self) -> OrderClient:
        return OrderClient(self.outputs["Address"])

    def confirm_cost(self) -> None:
        self.runner.note(COST.format(ring=self.ring, account=self.account, region=self.aws.region))
        if not self.is_cost_accepted:
            print("Continue? [y/N]", flush=True)
            if sys.stdin.readline().strip().lower() not in ("y", "yes"):
                raise StepError("the cost was not accepted; enter y, or pass --yes")

    def check_account(self) -> None:
        actual = self.aws.query("sts get-caller-identity", "Account")
        if actual != self.account:
            self.runner.private_values.append(actual)
            raise StepError(f"the credentials belong to account {actual}; set another AWS_PROFILE")

    def copy_example(self) -> None:
        shutil.copytree(EXAMPLE, self.repository, ignore=shutil.ignore_patterns(".*"))
        fleet_file = self.repository / "fleet.toml"
        replace_text(fleet_file, 'name = "shop"', f'name = "{self.name}"')
        replace_text(fleet_file, 'topology = "leader"\n', "")
        environment = ENVIRONMENT.format(
            account=self.account,
            region=self.aws.region,
            instance_type=ARCHITECTURES[self.architecture],
            ring=self.ring,
        )
        with fleet_file.open("a", encoding="utf-8") as file:
            file.write(environment)

    def commit(self, message: str) -> None:
        self.git("add", "--all")
        self.git("commit", f"--message={message}")

    def plan(self) -> None:
        """Find a missing program or extra while there is nothing to clean up."""
        self.copy_example()
        self.git("init")
        self.commit("Copy the example")
        self.stead("apply", "--dry-run", exit_code=HAS_CHANGES)

    def apply(self) -> None:
        self.remove_fleet_later()
        self.stead("apply", "--yes")
        self.outputs = self.aws.read_outputs(f"stead-hosts-{self.ring}")

    def serve(self) -> None:
        self.wait_for_acknowledgments()
        self.check_stored_orders()

    def update(self) -> None:
        header = f'self.send_header("{VERSION_HEADER}", "2")'
        source = self.repository / "api/app/orders.py"
        replace_text(source, "self.end_headers()", f"{header}\n        self.end_headers()")
        self.commit("Name the version in each response")
        self.orders.failures.clear()
        with self.orders.write_continuously():
            self.stead("apply", "--yes")
        for _ in range(PROBES):
            if self.orders.write() and self.orders.version != "2":
                raise StepError("the old release still responds, although stead apply has finished")
        if failures := self.orders.failures:
            raise StepError(f"{len(failures)} requests failed, the first with: {failures[0]}")

    def replace_database_host(self) -> None:
        """Replace the host under load. Writes may fail, but no acknowledged one may be lost."""
        with self.orders.write_continuously():
            self.aws.replace_only_instance(self.outputs["DbGroup"], self.ring)
        self.wait_for_acknowledgments()
        self.check_stored_orders()

    def wait_for_acknowledgments(self) -> None:
        # The name of a new load balancer takes minutes to resolve.
        try:
            for _ in poll("the load balancer acknowledges orders"):
                if all(self.orders.write() for _ in range(PROBES)):
                    return
        except StepError as error:
            reason = self.orders.failures[-1]
            raise StepError(f"{error}; the last request failed with: {reason}") from None

    def check_stored_orders(self) -> None:
        stored = set(map(int, self.stead("run", "postgresql", *READ_ORDERS).split()))
        total = len(self.orders.acknowledged)
        if lost := self.orders.acknowledged - stored:
            raise StepError(
                f"the database lacks {len(lost)} of {total} acknowledged orders, "
                f"starting with number {min(lost)}"
            )
        self.runner.note(f"The database has all {total} acknowledged orders.")

    def find_earlier_run(self) -> None:
        self.copy_example()
        self.remove_fleet_later()
        if not self.aws.has_stack(f"stead-data-{self.ring}"):
            self.runner.note(
                f"{self.aws.region} has no stack of {self.ring}. If the test has left one, "
                "check the ID and the region."
            )

    def remove_fleet_later(self) -> None:
        options = f"--aws={self.account} --region={self.aws.region} --remove={self.runner.id}"
        self.runner.remove_later(
            f"{self.ring}, which AWS bills until you run: examples/self-test {options}",
            self.remove_fleet,
        )

    def remove_fleet(self) -> None:
        """Delete the fleet with its data. Each attempt resumes the previous one."""
        problem = self.try_removal()
        if problem:
            advice = f"Retrying for {RETRY_S} s; check your network and credentials."
            self.runner.note(f"{advice}\n{problem}")
        deadline = time.monotonic() + RETRY_S
        while problem and time.monotonic() < deadline:
            time.sleep(RETRY_INTERVAL_S)
            problem = self.try_removal()
        if problem:
            raise problem

    def try_removal(self) -> Exception | None:
        try:
            self.stead("down", "--purge", "--yes")
        except (StepError, TimeoutExpired) as error:
            return error
        return None
