"""Run `examples/self-test --aws` with the real AWS CLI in an emulated account."""

import hashlib
import os
import re
import shutil
import sys
from pathlib import Path

import pytest

from tests.support.aws.account.fixtures import account, aws, aws_proxy, booted_account
from tests.support.aws.cli import provide_aws_cli
from tests.support.aws.fake_aws import ACCOUNT
from tests.support.aws.fake_programs import write_executable
from tests.support.self_test import run_self_test

__all__ = ["account", "aws", "aws_proxy", "booted_account"]
pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1800)]

DELETE_FIRST_ORDER = (
    "/hab/bin/stead svc exec postgresql psql -h /hab/svc/postgresql/data/pgdata -U postgres shop "
    "-c 'DELETE FROM orders WHERE number = (SELECT min(number) FROM orders)'"
)


class SelfTest:
    """The self-test in an account that already has a bucket and a parameter with similar names."""

    def __init__(self, account, directory, aws_cli, release):
        self.account, self.directory = account, directory
        path = f"{Path(sys.executable).parent}:{aws_cli.parent}:{os.environ['PATH']}"
        self.env = os.environ | {"PATH": path, "STEAD_RELEASE": str(release)}
        moto = account.cloud.moto
        moto("ssm").put_parameter(Name="/stead/selftest/ring-key", Value="other", Type="String")
        location = {"LocationConstraint": "eu-west-1"}
        moto("s3").create_bucket(Bucket="selftest-other", CreateBucketConfiguration=location)
        self.inventory = account.take_inventory()

    def run(self, *arguments, account_id=ACCOUNT, **options):
        """Run the self-test, and check that the account is as it was at first."""
        target = (f"--aws={account_id}", "--region=eu-west-1")
        outcome = run_self_test(self.directory, self.env, *target, *arguments, **options)
        assert self.account.take_inventory() == self.inventory
        assert ACCOUNT not in outcome.report
        return outcome


@pytest.fixture(scope="module")
def aws_cli(tmp_path_factory):
    return provide_aws_cli(tmp_path_factory.mktemp("aws"))


@pytest.fixture
def with_hosts(booted_account, ann, aws_cli, tmp_path):
    return SelfTest(booted_account, tmp_path, aws_cli, ann.env["STEAD_RELEASE"])


@pytest.fixture
def without_hosts(account, aws_cli, tmp_path, monkeypatch):
    """Return a self-test whose instances are records, and need no working release or plugin."""
    release, name = tmp_path / "release", "stead-0.6.0-x86_64-linux.tar.gz"
    release.mkdir()
    (release / name).touch()
    (release / "SHA256SUMS").write_text(f"{hashlib.sha256().hexdigest()}  {name}\n")
    (release / "RELEASE").write_text("20260101000000")
    write_executable(tmp_path / "bin/session-manager-plugin", "#!/bin/sh\nexit 1\n")
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:{os.environ['PATH']}")
    return SelfTest(account, tmp_path, aws_cli, release)


def test_it_passes(with_hosts, booted_account):
    outcome = with_hosts.run(stdin="y\n")
    assert (outcome.code, outcome.problems) == (0, {})
    assert list(outcome.steps)[-5:] == ["apply", "serve", "update", "replace", "remove"]
    assert len(booted_account.cloud.instances) == 5


def test_a_lost_order_fails_the_replacement(with_hosts, booted_account, aws):
    def lose_an_order(call):
        if call.action == "TerminateInstanceInAutoScalingGroup":
            booted_account.run(call.parameters["InstanceId"], DELETE_FIRST_ORDER)

    aws.rules.insert(0, lose_an_order)
    outcome = with_hosts.run("--yes")
    assert (outcome.code, outcome.problems) == (1, {"replace": "FAILED"})
    assert "the database lacks 1 of " in outcome.report


def test_a_failed_stack_is_reported_and_leaves_nothing(without_hosts, account):
    account.fail_resource("DbHostScaling", "There is no capacity.")
    outcome = without_hosts.run("--yes")
    assert (outcome.code, outcome.problems) == (1, {"apply": "FAILED"})
    assert "There is no capacity." in outcome.report


def test_ctrl_c_while_the_hosts_launch_cleans_up(without_hosts, account):
    outcome = without_hosts.run("--yes", interrupt_when=account.list_instances)
    assert (outcome.code, outcome.problems) == (130, {"apply": "INTERRUPTED"})


def test_a_missing_plugin_is_found_before_anything_is_created(without_hosts, account, tmp_path):
    (tmp_path / "bin/session-manager-plugin").unlink()
    if shutil.which("session-manager-plugin"):
        pytest.skip("this machine has the plugin")
    outcome = without_hosts.run("--yes")
    assert (outcome.code, outcome.problems) == (1, {"plan": "FAILED"})
    assert "session-manager-plugin" in outcome.report
    assert not account.cloudformation.stacks


def test_an_earlier_run_is_removed(without_hosts, account, tmp_path):
    # This `stead` pretends to clean up, so that the first run leaves its data stack.
    stead = Path(sys.executable).with_name("stead")
    write_executable(tmp_path / "lazy/stead", f'#!/bin/sh\n[ "$1" = down ] || exec {stead} "$@"\n')
    env = without_hosts.env | {"PATH": f"{tmp_path / 'lazy'}:{without_hosts.env['PATH']}"}
    account.fail_resource("DbHostScaling", "There is no capacity.")
    target = (f"--aws={ACCOUNT}", "--region=eu-west-1")
    first = run_self_test(tmp_path / "lazy", env, *target, "--yes")
    assert account.take_inventory() > without_hosts.inventory

    run_id = re.search(r"creates selftest(\w+)", first.report)[1]
    outcome = without_hosts.run(f"--remove={run_id}")
    assert (outcome.code, list(outcome.steps)) == (0, ["account", "find", "remove"])
    assert "has no stack" not in outcome.report


def test_removing_an_unknown_run_warns(without_hosts):
    outcome = without_hosts.run("--remove=0123456789")
    assert outcome.code == 0
    assert "check the ID and the region" in outcome.report


@pytest.mark.parametrize("reply", ["", "n\n"])
def test_aws_is_not_called_unless_the_cost_is_accepted(without_hosts, aws, reply):
    assert without_hosts.run(stdin=reply).problems == {"cost": "FAILED"}
    assert not aws.calls


def test_credentials_of_another_account_are_refused(without_hosts, aws):
    assert without_hosts.run("--yes", account_id="9" * 12).problems == {"account": "FAILED"}
    assert set(aws.calls) == {"sts:GetCallerIdentity"}


def test_running_instances_count_against_the_quota(without_hosts, account, monkeypatch):
    cpus = {"CpuOptions": {"CoreCount": 1, "ThreadsPerCore": 2}}
    instances = [
        cpus | {"InstanceType": "m6i.large"},
        cpus | {"InstanceType": "inf1.xlarge"},
        cpus | {"InstanceType": "t3.small", "InstanceLifecycle": "spot"},
    ]
    response = {"Reservations": [{"Instances": instances}]}
    monkeypatch.setattr(account.ec2, "DescribeInstances", lambda _: response)
    account.ec2.vcpu_quota = 10
    outcome = without_hosts.run("--yes")
    assert outcome.problems == {"quota": "FAILED"}
    assert "--desired-value=12 " in outcome.report
