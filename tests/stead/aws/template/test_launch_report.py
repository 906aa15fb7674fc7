"""Tests for the shell script with which a new host reports its launch result to AWS.

A systemd unit runs the script, and retries it until it exits with 0. The script installs Stead and
sends CloudFormation a signal: a SignalResource call with the status SUCCESS or FAILURE. An instance
refresh is the Auto Scaling operation that replaces a group's hosts.

`launch(installation)` runs the script once, with a shell snippet in place of the installation.
"""

import json
import os
import subprocess
from dataclasses import replace

import pytest
import yaml
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from stead.aws.template.launch_report import INSTALL_TIMEOUT_S, LAUNCH_SCRIPT, STATE_DIR
from stead.aws.template.stack import build_fleet_template
from stead.aws.template.user_data import INSTALL_SCRIPT_PATH
from steadlib.clouds.aws.client import with_aws
from supervisor.features.clouds.aws.permissions import load_permissions
from tests.support.aws.fake_aws import json_error, json_response, query_error
from tests.support.aws.fleets import FLEETS
from tests.support.aws.stack_group import CREDENTIALS, StackGroup

pytestmark = pytest.mark.slow
TEMPLATE = build_fleet_template(
    replace(FLEETS["plain"], notify=("eventbridge",)), load_permissions()
)
FAILING_INSTALL = "echo progress; echo 'error: no depot' >&2; exit 7"
WORKING_INSTALL = "true"


def authorize(call):
    """Reject a curl request that has a wrong signature or an action that the role does not
    allow.
    """
    if not call.headers["user-agent"].startswith("curl"):
        return None
    signed = (
        call.headers["authorization"].partition("SignedHeaders=")[2].partition(",")[0].split(";")
    )
    request = AWSRequest(
        "POST",
        f"http://{call.headers['host']}/",
        data=call.body,
        headers={name: call.headers[name] for name in signed},
    )
    request.context["timestamp"] = call.headers["x-amz-date"]
    signer = SigV4Auth(Credentials(*CREDENTIALS.values()), call.service, "eu-west-1")
    signature = signer.signature(
        signer.string_to_sign(request, signer.canonical_request(request)), request
    )
    is_allowed = f"'{call.service}:{call.action}'" in str(TEMPLATE["Resources"]["HostPolicy"])
    return (
        None
        if is_allowed and call.headers["authorization"].endswith(signature)
        else query_error("AccessDenied", status=403)
    )


@pytest.fixture
def group(aws, imds):
    aws.rules.append(authorize)
    group = StackGroup(aws, TEMPLATE)
    group.launch("i-new", imds)
    return group


@pytest.fixture
def launch(tmp_path, group):
    """Return a function that runs the launch script, and returns whether systemd would retry it.

    With `times_out`, the installation timeout expires as soon as the installation prints output.
    """

    def run(installation, *, times_out=False):
        (text,) = (
            file["content"]
            for file in yaml.safe_load(group.user_data())["write_files"]
            if file["path"] == LAUNCH_SCRIPT
        )
        programs = {
            "launch": text.replace(STATE_DIR, f"{tmp_path}/state").replace(
                INSTALL_SCRIPT_PATH, f"{tmp_path}/install"
            ),
            "install": installation,
            "systemctl": "exit 3",
            "sleep": "until [ -s log ]; do /bin/sleep 0.1; done" if times_out else "exit 1",
        }
        for name, script in programs.items():
            (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
            (tmp_path / name).chmod(0o755)
        environment = {**os.environ, "PATH": f"{tmp_path}:/usr/bin:/bin"}
        return (
            subprocess.run(
                [tmp_path / "launch"], env=environment, timeout=100, check=False
            ).returncode
            != 0
        )

    return run


def read_stored_failure():
    return json.loads(
        with_aws(lambda aws: aws.call("ssm", "GetParameter", Name="/stead/prod/launch-failure"))[
            "Parameter"
        ]["Value"]
    )


def test_a_failure_is_reported_once_and_retried_until_it_is_fixed(group, launch):
    """An instance refresh that starts after the failure was reported is not cancelled."""
    will_retry = launch(FAILING_INSTALL)
    assert will_retry
    group.start_refresh()
    will_retry = launch(FAILING_INSTALL)
    assert will_retry
    will_retry = launch(WORKING_INSTALL)
    assert not will_retry
    assert (
        group.notifications
        == [read_stored_failure()]
        == [{"ring": "prod", "instance": "i-new", "because": "error: no depot"}]
    )
    assert group.signals == [("i-new", "FAILURE"), ("i-new", "SUCCESS")]
    assert (group.completed_actions, group.refreshes[0]["Status"]) == ([], "InProgress")


def test_a_failure_cancels_the_refresh_although_a_finished_stack_refuses_signals(
    aws, group, launch
):
    aws.rules.insert(
        0, lambda call: query_error("ValidationError") if call.action == "SignalResource" else None
    )
    group.start_refresh()
    will_retry = launch(FAILING_INSTALL)
    assert not will_retry
    assert (group.states, group.refreshes[0]["Status"]) == (
        {"i-old": "InService", "i-new": "Terminating:Wait"},
        "Cancelled",
    )


def test_a_host_that_reports_nothing_replaces_no_healthy_host(group):
    group.start_refresh()
    group.time_out("i-new")
    assert group.in_service() == {"i-old"}


def test_any_output_becomes_valid_json(launch):
    launch(r"""printf '"a"\\ {{b}}\t\377 %%s\nlast'; exit 1""")
    # Quotes, backslashes and braces are replaced, and unprintable bytes become spaces.
    assert read_stored_failure()["because"] == "'a'/ ((b)) %s last"


def test_a_hanging_installation_is_reported(tmp_path, group, launch):
    group.start_refresh()
    launch(
        f"echo downloading; until [ -e {tmp_path}/state/done ]; do /bin/sleep 0.1; done; exit 1",
        times_out=True,
    )
    assert [event["because"] for event in group.notifications] == [
        f"Stead is not running after {INSTALL_TIMEOUT_S} s. Last output: downloading"
    ]


def test_the_installation_can_signal_before_its_services_are_healthy(tmp_path, group, launch):
    launch(f"{tmp_path}/launch signal; {FAILING_INSTALL}")
    assert group.signals == [("i-new", "SUCCESS")]
    assert len(group.notifications) == 1


def fail_calls(aws, action, response):
    """Give this response to the calls of an action, until `aws.rules.pop(0)`."""
    aws.rules.insert(0, lambda call: response if call.action == action else None)


@pytest.mark.parametrize(
    "response", [query_error("Throttling"), query_error("InternalFailure", status=500)]
)
def test_a_temporary_error_is_retried_at_once(aws, group, launch, response):
    responses = [response]
    aws.rules.insert(0, lambda _: responses.pop() if responses else None)
    will_retry = launch(WORKING_INSTALL)
    assert not will_retry
    assert group.signals == [("i-new", "SUCCESS")]


@pytest.mark.parametrize("code", ["Throttling", "AccessDenied"])
def test_the_next_attempt_repeats_a_refused_signal_without_installing_again(
    aws, group, launch, code
):
    """The second launch would fail if it ran the installation again."""
    fail_calls(aws, "SignalResource", query_error(code))
    will_retry = launch(WORKING_INSTALL)
    assert will_retry
    aws.rules.pop(0)
    will_retry = launch(FAILING_INSTALL)
    assert not will_retry
    assert group.signals == [("i-new", "SUCCESS")]


def test_a_stack_that_expects_no_signal_is_called_once(aws, launch):
    fail_calls(aws, "SignalResource", query_error("ValidationError"))
    will_retry = launch(WORKING_INSTALL)
    assert not will_retry
    assert aws.calls["cloudformation:SignalResource"] == 1


def test_a_refused_early_signal_does_not_become_a_failure(tmp_path, aws, group, launch):
    installation = f"set -e; {tmp_path}/launch signal; {FAILING_INSTALL}"
    fail_calls(aws, "SignalResource", query_error("Throttling"))
    launch(installation)
    aws.rules.pop(0)
    launch(FAILING_INSTALL)
    assert group.signals == [("i-new", "SUCCESS")]


@pytest.mark.parametrize(
    ("action", "response"),
    [
        ("PutParameter", json_error("TooManyUpdates")),
        ("PutEvents", json_response({"Entries": [{"ErrorCode": "ThrottlingException"}]})),
        ("SignalResource", query_error("Throttling")),
    ],
)
def test_the_next_attempt_completes_a_failure_report(aws, group, launch, action, response):
    fail_calls(aws, action, response)
    launch(FAILING_INSTALL)
    aws.rules.pop(0)
    launch("echo 'error: another reason'; exit 1")
    assert group.notifications == [read_stored_failure()]
    assert read_stored_failure()["because"] == "error: no depot"
    assert group.signals == [("i-new", "FAILURE")]


def test_the_next_attempt_repeats_a_refused_cancellation(aws, group, launch):
    group.start_refresh()
    fail_calls(aws, "CancelInstanceRefresh", query_error("Throttling"))
    will_retry = launch(FAILING_INSTALL)
    assert will_retry
    assert group.states["i-new"] == "Pending:Wait"  # The refresh would launch another host.
    aws.rules.pop(0)
    will_retry = launch(FAILING_INSTALL)
    assert not will_retry
    assert group.states["i-new"] == "Terminating:Wait"
    assert group.refreshes[0]["Status"] == "Cancelled"


def test_an_old_failure_does_not_cancel_the_refresh_that_repairs_it(tmp_path, aws, group, launch):
    fail_calls(aws, "DescribeAutoScalingInstances", query_error("AccessDenied"))
    launch(FAILING_INSTALL)
    aws.rules.pop(0)
    # Backdate the stored failure.
    os.utime(tmp_path / "state" / "detail", (0, 0))
    group.start_refresh()
    launch(FAILING_INSTALL)
    assert group.refreshes[0]["Status"] == "InProgress"
