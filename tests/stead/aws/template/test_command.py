"""Tests for the command line of `stead aws template`.

The template embeds a host file, a TOML file that lists the services each host runs.
A service's `publish` setting lists who may connect to it when it is isolated. Exit code 2 means a
usage error, and 3 means invalid input.
"""

import json
import os
import re

import pytest
import yaml

from hart.toml import loads
from stead.aws.stack_update import TEMPLATE_MAX
from tests.support import forked
from tests.support.aws.fleets import WHEEL
from tests.support.aws.stack_group import render_user_data
from tests.support.ring.operator_keys import write_key


def run_template(*options, depot=("--url", "https://depot.example.org")):
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "STEAD_"))
    }
    return forked.stead("aws", "template", "--wheel", WHEEL, *depot, *options, env=environment)


def extract_host_file(result):
    files = yaml.safe_load(render_user_data(json.loads(result.stdout)))["write_files"]
    return loads(
        next(file["content"] for file in files if file["path"] == "/etc/stead/host.toml"),
        thing="host file",
    )


def test_only_the_first_service_is_attached_to_the_load_balancer():
    result = run_template("--service", "acme/web", "--service", "acme/worker", "--json")
    assert result.returncode == 0, result.stderr
    assert extract_host_file(result)["service"] == {
        "web": {
            "ident": "acme/web",
            "update_strategy": "rolling",
            "load_balancers": ["aws-target-group:prod-8080"],
        },
        "worker": {"ident": "acme/worker", "update_strategy": "rolling"},
    }


def test_hosts_may_assume_only_the_roles_of_their_services(tmp_path):
    policy = "arn:aws:iam::123456789012:policy/uploads"
    existing_role = "arn:aws:iam::123456789012:role/worker"
    file = tmp_path / "host.toml"
    file.write_text(
        f'[service.worker]\nident = "acme/worker"\nisolate = true\naws_role = "{existing_role}"\n'
        '[config."worker.default"]\ngreeting = "${NAME}"\n'
    )
    options = ("--file", str(file), "--service", "acme/web", "--service-role", f"web={policy}")
    result = run_template(*options, "--vpc-endpoints", "--nat-gateways", "1", "--json")
    web = extract_host_file(result)["service"]["web"]
    # The test's renderer replaces a CloudFormation reference with its lowercase name.
    assert (web["isolate"], web["aws_role"]) == (True, "servicewebrole.arn")
    assert extract_host_file(result)["config"]["worker.default"] == {"greeting": "${NAME}"}
    resources = json.loads(result.stdout)["Resources"]
    role = resources["ServiceWebRole"]["Properties"]
    (trust,) = role["AssumeRolePolicyDocument"]["Statement"]
    assert trust["Principal"] == {"AWS": {"Fn::GetAtt": ["HostRole", "Arn"]}}
    assert role["ManagedPolicyArns"] == [policy]
    statements = resources["HostPolicy"]["Properties"]["PolicyDocument"]["Statement"]
    assert [entry["Resource"] for entry in statements if "sts:AssumeRole" in entry["Action"]] == [
        [{"Fn::GetAtt": ["ServiceWebRole", "Arn"]}, existing_role]
    ]
    assert "StsEndpoint" in resources
    module = run_template(*options, "--format", "terraform").stdout
    assert "${aws_iam_role.service_web_role.arn}" in module


def test_service_role_without_policies_publishes_ports_and_sets_empty_policy_list():
    options = ("--service", "acme/web", "--service-role", "web")
    assert extract_host_file(run_template(*options, "--json"))["service"]["web"]["publish"] == [
        "any"
    ]
    module = run_template(*options, "--format", "terraform").stdout
    assert re.search(r"managed_policy_arns += \[\]", module)


@pytest.mark.parametrize("values", [["api"], ["a-b=uploads"], ["a-b="], ["a-b", "a_b"]])
def test_an_unusable_service_role_is_refused(values):
    """The cases are an unknown service, a non-ARN policy, an empty policy and colliding names."""
    options = [f"--service-role={value}" for value in values]
    assert run_template("--service", "acme/a-b", "--service", "acme/a_b", *options).returncode == 2


def test_host_file_is_validated_when_the_template_is_generated(tmp_path):
    """Otherwise a mistake would only show up in each host's log."""
    file = tmp_path / "host.toml"
    file.write_text('[service.web]\nident = "acme/web"\nchanel = "dev"\n')
    result = run_template("--file", str(file))
    assert (result.returncode, "did you mean channel?" in result.stderr) == (3, True)
    file.write_text('[service.web]\nident = "acme/web"\n')
    result = run_template("--file", str(file))
    assert result.returncode == 0
    assert 'none has load_balancers = ["aws-target-group:prod-8080"]' in result.stderr
    assert result.stdout.startswith('AWSTemplateFormatVersion: "2010-09-09"\n')


def test_operators_option_locks_the_ring_and_permits_the_initial_services(tmp_path):
    """A locked ring (cluster) accepts only changes that a listed operator has signed.

    `any-host GROUP` permits every host to run that service group.
    """
    line = write_key(tmp_path, "ann")
    file = tmp_path / "host.toml"
    file.write_text('[service.web]\nident = "acme/web"\n')
    options = ("--file", str(file), "--operators", str(tmp_path / "ann.pub"))
    text = run_template(*options).stdout
    assert all(part in text for part in (line, "any-host web.default", "--operators /etc/stead/"))
    assert "any-host" not in run_template(*options, "--ring-fingerprint", "0" * 32).stdout
    # A configuration in the host file would be unsigned, so it is rejected.
    file.write_text('[service.web]\nident = "acme/web"\n[config."web.default"]\nport = 1\n')
    assert run_template(*options).returncode == 2


@pytest.mark.parametrize(
    ("line", "options"), [("permitted-hosts web.*", ()), ("", ("--ring-fingerprint", "0" * 32))]
)
def test_hosts_of_a_restricted_group_authenticate_with_their_aws_identity(tmp_path, line, options):
    operators, file = tmp_path / "operators", tmp_path / "host.toml"
    operators.write_text(f"{write_key(tmp_path, 'ann')}\n{line}\n")
    file.write_text('[service.web]\nident = "acme/web"\n')
    result = run_template("--file", str(file), "--operators", str(operators), *options)
    assert "--aws-identity" in result.stdout
    assert "any-host" not in result.stdout
    assert "stead config secret-readers web.default --rules" in result.stderr


def test_invalid_option_combinations_suggest_a_fix():
    result = run_template("--vpc", "vpc-1")
    assert (result.returncode, "must be used together with --subnet" in result.stderr) == (2, True)
    result = run_template("--format", "terraform", "--json")
    assert (result.returncode, result.stdout) == (2, "")
    assert "remove one of the two options" in result.stderr


def test_services_on_a_stock_image_need_a_depot(tmp_path):
    result = run_template("--service", "acme/web", depot=())
    assert (result.returncode, result.stdout) == (2, "")
    file = tmp_path / "host.toml"
    file.write_text('[service.web]\nident = "acme/web"\nbldr_url = "https://depot.example.org"\n')
    assert run_template("--file", str(file), depot=()).returncode == 0


def test_template_above_the_inline_size_limit_suggests_s3_bucket_option():
    options = ("--depot", "ami-1", "--depot-bucket", "--depot-database", "--nat-gateways", "3")
    large = run_template(*options, "--json", depot=())
    assert len(large.stdout.encode()) > TEMPLATE_MAX
    assert "--s3-bucket" in large.stderr
    assert "--s3-bucket" not in run_template().stderr


def test_every_isolated_service_admits_its_load_balancer(tmp_path):
    balancer = 'load_balancers = ["aws-target-group:web,port=81"]\n'
    # Each service's settings and its expected `publish` value. An address range is kept as it is.
    cases = {
        "plain": (f"{balancer}isolate = true", ["any"]),
        "group": (f'{balancer}isolate = true\npublish = ["a.default"]', ["a.default", "any"]),
        "subnet": (f'{balancer}isolate = true\npublish = ["10.0.8.0/24"]', ["10.0.8.0/24"]),
        "metrics": (f'{balancer}isolate = true\npublish = ["9100=any"]', ["9100=any", "81=any"]),
        "shared": (balancer, None),
        "worker": ("isolate = true", None),
    }
    path = tmp_path / "host.toml"
    path.write_text(
        "".join(
            f'[service.{name}]\nident = "acme/{name}"\n{text}\n'
            for name, (text, _) in cases.items()
        )
    )
    services = extract_host_file(run_template("--file", str(path), "--json"))["service"]
    for name, (_, expected) in cases.items():
        assert services[name].get("publish") == expected
