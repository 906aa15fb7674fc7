"""Run `examples/self-test --aws` with the real AWS CLI. booted_stack.py lists what is emulated."""

import os
import sys
from pathlib import Path

import pytest

from tests.support import debian
from tests.support.aws.booted_stack import BootedStack
from tests.support.aws.cli import provide_aws_cli
from tests.support.aws.debian_host import PACKAGES
from tests.support.aws.fake_aws import ACCOUNT, query_error
from tests.support.aws.fixtures import aws, aws_proxy
from tests.support.self_test import run_self_test

__all__ = ["aws", "aws_proxy"]
pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1800)]


@pytest.fixture(scope="module")
def aws_cli(tmp_path_factory):
    return provide_aws_cli(tmp_path_factory.mktemp("aws"))


@pytest.fixture
def stack(aws, lab, tmp_path):
    # The last layer adds curl and Python. Its cloud-init must not run.
    lab.layers += [tmp_path / "layer", debian.minimal_system(*PACKAGES)]
    (tmp_path / "layer/etc/cloud").mkdir(parents=True)
    (tmp_path / "layer/etc/cloud/cloud-init.disabled").touch()
    return BootedStack(aws, lab)


@pytest.fixture
def self_test(stack, ann, aws_cli, tmp_path):
    """Return a function that runs the self-test, and checks that the account is as before."""
    stack.ssm.put_parameter(Name="/stead/selftest/ring-key", Value="other", Type="String")
    stack.ec2.create_volume(AvailabilityZone="eu-west-1a", Size=1)
    stack.s3.create_bucket(
        Bucket="selftest-other", CreateBucketConfiguration={"LocationConstraint": "eu-west-1"}
    )
    path = f"{Path(sys.executable).parent}:{aws_cli.parent}:{os.environ['PATH']}"
    env = os.environ | {"PATH": path, "STEAD_RELEASE": ann.env["STEAD_RELEASE"], "no_proxy": "*"}

    def run(*arguments, account=ACCOUNT, prepare=lambda: None, **options):
        before = stack.take_inventory()
        prepare()
        target = (f"--aws={account}", "--region=eu-west-1")
        outcome = run_self_test(tmp_path, env, *target, *arguments, **options)
        assert stack.take_inventory() == before
        assert ACCOUNT not in outcome.report
        return outcome

    return run


def test_it_passes(self_test, stack):
    outcome = self_test(stdin="y\n")
    assert (outcome.code, outcome.problems) == (0, {})
    assert list(outcome.steps)[-4:] == ["serve", "update", "replace", "remove"]
    assert sorted(stack.scaling.states.values()) == ["InService", "InService", "Terminated"]


def damage_the_archive(stack):
    stack.aws.rules.append(
        lambda call: (
            (200, {}, b"damaged")
            if call.action.startswith("GET ") and call.action.endswith(".tar.gz")
            else None
        )
    )
    return "SHA-256"


def make_the_depot_read_only(stack):
    def plant(call):
        if call.action == "SendCommand":
            host = stack.hosts[call.parameters["InstanceIds"][0]]
            stack.lab.run_checked(host, "mount --mkdir -t tmpfs -o ro tmpfs /root/self-test/src")

    stack.aws.rules.insert(0, plant)
    return "Read-only file system"


def ignore_deregistrations(stack):
    """Make the load balancer send requests to a host that is restarting its service."""
    stack.targets.serving = lambda: [(instance, 8080) for instance in stack.scaling.states]
    fetch, registered = stack.fetch, stack.targets.targets
    # A restart can be shorter than the pause between two requests, so the outage starts earlier.
    stack.fetch = lambda target: (
        fetch(target)
        if (entry := registered.get(target)) and entry.deregistered_at is None
        else (502, b"")
    )
    return "502"


FAULTS = {
    "stack": damage_the_archive,
    "publish": make_the_depot_read_only,
    "update": ignore_deregistrations,
}


@pytest.mark.parametrize("step", FAULTS)
def test_a_fault_fails_its_step(self_test, stack, step):
    evidence = FAULTS[step](stack)
    outcome = self_test("--yes")
    assert (outcome.code, outcome.problems) == (1, {step: "FAILED"})
    assert list(outcome.steps)[-2:] == [step, "remove"]
    assert evidence in outcome.report


def test_ctrl_c_while_the_hosts_launch_cleans_up(self_test, aws):
    outcome = self_test("--yes", interrupt_when=lambda: aws.calls["ssm:GetParameters"])
    assert (outcome.code, outcome.problems) == (130, {"stack": "INTERRUPTED"})


def test_a_rejected_template_leaves_nothing(self_test, stack):
    stack.CreateStack = lambda _: query_error("ValidationError")
    assert self_test("--yes").problems == {"stack": "FAILED"}


def test_an_earlier_run_is_removed(self_test, stack):
    def leave_resources():
        stack.ssm.put_parameter(Name="/stead/selftest0123456789/key", Value="x", Type="String")
        location = {"LocationConstraint": "eu-west-1"}
        stack.s3.create_bucket(Bucket="selftest0123456789", CreateBucketConfiguration=location)

    outcome = self_test("--remove=0123456789", prepare=leave_resources)
    assert (outcome.code, list(outcome.steps)) == (0, ["account", "find", "remove"])


@pytest.mark.parametrize("reply", ["", "n\n"])
def test_aws_is_not_called_unless_the_cost_is_accepted(self_test, aws, reply):
    assert self_test(stdin=reply).problems == {"cost": "FAILED"}
    assert not aws.calls


def test_credentials_of_another_account_are_refused(self_test, aws):
    assert self_test("--yes", account="9" * 12).problems == {"account": "FAILED"}
    assert set(aws.calls) == {"sts:GetCallerIdentity"}


def test_running_instances_count_against_the_quota(self_test, stack):
    def render(kind, extra=""):
        cpus = "<coreCount>1</coreCount><threadsPerCore>2</threadsPerCore>"
        return f"<i><instanceType>{kind}</instanceType><cpuOptions>{cpus}</cpuOptions>{extra}</i>"

    spot = "<instanceLifecycle>spot</instanceLifecycle>"
    rows = render("m6i.large") + render("inf1.xlarge") + render("t3.small", spot)
    text = f"<R><reservationSet><i><instancesSet>{rows}</instancesSet></i></reservationSet></R>"
    stack.DescribeInstances = lambda _: (200, {}, text.encode())
    outcome = self_test("--yes")
    assert outcome.problems == {"quota": "FAILED"}
    assert "--desired-value=10 " in outcome.report
