"""The exit codes of `apply` and `status` agree with each AWS key in an emulated account."""

import json
import tomllib
from contextlib import chdir
from subprocess import CompletedProcess

import pytest

from hart.toml import dumps
from stead.targets.aws.teardown import tear_down
from stead.targets.ssh.connections import Connections
from steadlib.errors import EXIT_DIFFERS, SteadError, UnavailableError
from steadlib.messages import to_plain
from supervisor.fleet.messages import FleetRevision, FleetStatus
from tests.stead.targets.aws.commands import apply, ring_step
from tests.stead.targets.aws.files import parse
from tests.support.aws.account.fixtures import account, aws, aws_proxy
from tests.support.fleet_keys.aws_rows import ACCOUNT, GROUP, ROWS, delete, edit
from tests.support.fleet_keys.situations import Situations
from tests.support.supervisor.simulated_command import run_in_process
from tests.support.waiting import until

__all__ = ["account", "aws", "aws_proxy", "ring_step"]
pytestmark = pytest.mark.slow
HEALTHY_RING = FleetStatus(
    groups=[], undeclared=[], history=[FleetRevision(revision=1, by="ann", at=0, summary="")]
)


class EmulatedStage:
    """One role in an account without a ring, which therefore has no revisions."""

    file = f"""
    fleet = {{ name = "shop", aws.account = "{ACCOUNT}", depot = "https://depot.test" }}
    role.web.aws.hosts = 1
    service.web = {{ ident = "acme/web", roles = ["web"] }}
    """

    def __init__(self, account, directory):
        self.account, self.is_recreated = account, False
        self._path, self._is_damaged = directory / "fleet.toml", False

    def apply(self, document):
        if (self.is_recreated or self._is_damaged) and self._path.exists():
            tear_down(parse(text=self._path.read_text()), wait_s=0, purge=False, yes=True)
            self._is_damaged = False
        try:
            code = apply(text=dumps(document))
        except SteadError as error:
            return CompletedProcess([], error.exit_code, "", str(error))
        self._path.write_text(dumps(document))
        self.settle()
        return CompletedProcess([], code, "", "")

    def check(self, *options):
        """Run `stead status` beside the last file that has succeeded."""
        with chdir(self._path.parent):
            return run_in_process(("status", *options))

    def read_revision(self):
        return None

    def settle(self):
        group = self.account.get_group(GROUP)

        def is_at_rest():
            with self.account.cloud.lock:
                subnets = group.resource.properties["VPCZoneIdentifier"]
                states = [(row.state, row.instance.subnet.id in subnets) for row in group.members]
                return states == [("InService", True)] * group.desired

        until("the group is at rest", is_at_rest)

    def repair(self):
        self._is_damaged = True


@pytest.fixture
def stage(account, tmp_path, monkeypatch):
    monkeypatch.setattr(Connections, "choose_contact", lambda *_: None)
    monkeypatch.setattr(Connections, "relay", lambda *_: to_plain(HEALTHY_RING))
    return EmulatedStage(account, tmp_path)


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.key)
def test_a_key_has_its_effect(row, stage):
    Situations(row, stage).run()


SSH = {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "CidrIp": "0.0.0.0/0"}


@pytest.mark.parametrize(
    "change",
    [
        edit("EC2::SecurityGroup", SecurityGroupIngress=[SSH]),
        edit("EC2::SecurityGroupIngress", ToPort=9639),
        delete("EC2::SecurityGroupIngress"),
    ],
    ids=["added", "edited", "deleted"],
)
def test_a_manual_change_of_an_ingress_rule_fails_both_commands(stage, change):
    document = tomllib.loads(stage.file)
    assert (stage.apply(document).returncode, stage.check().returncode) == (0, 0)

    change(stage)

    assert stage.check().returncode == EXIT_DIFFERS
    assert stage.apply(document).returncode == UnavailableError.exit_code


@pytest.mark.parametrize(
    "action", ["autoscaling:DescribeAutoScalingGroups", "ec2:DescribeSecurityGroups"]
)
def test_a_stack_that_cannot_be_read_is_unknown(stage, account, action):
    def check():
        result = stage.check("--json")
        rows = json.loads(result.stdout)["requirements"]
        return result.returncode, {row["need"]: row["state"] for row in rows}

    document = tomllib.loads(stage.file)
    stage.apply(document)
    assert check() == (0, {"stack": "met"})

    account.deny(action)
    assert check() == (EXIT_DIFFERS, {"stack": "unknown"})
    assert stage.apply(document).returncode == UnavailableError.exit_code
