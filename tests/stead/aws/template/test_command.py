"""`stead aws template` as people type it."""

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


def template(*options, depot=("--url", "https://depot.example.org")):
    clean = {
        name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "STEAD_"))
    }
    return forked.stead("aws", "template", "--wheel", WHEEL, *depot, *options, env=clean)


def host_file(done):
    files = yaml.safe_load(render_user_data(json.loads(done.stdout)))["write_files"]
    return loads(
        next(file["content"] for file in files if file["path"] == "/etc/stead/host.toml"),
        thing="host file",
    )


def test_the_first_service_gets_the_requests():
    done = template("--service", "acme/web", "--service", "acme/worker", "--json")
    assert done.returncode == 0, done.stderr
    assert host_file(done)["service"] == {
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
    done = template(*options, "--vpc-endpoints", "--nat-gateways", "1", "--json")
    web = host_file(done)["service"]["web"]
    assert (web["isolate"], web["aws_role"]) == (True, "servicewebrole.arn")
    assert host_file(done)["config"]["worker.default"] == {"greeting": "${NAME}"}
    resources = json.loads(done.stdout)["Resources"]
    role = resources["ServiceWebRole"]["Properties"]
    (trust,) = role["AssumeRolePolicyDocument"]["Statement"]
    assert trust["Principal"] == {"AWS": {"Fn::GetAtt": ["HostRole", "Arn"]}}
    assert role["ManagedPolicyArns"] == [policy]
    statements = resources["HostPolicy"]["Properties"]["PolicyDocument"]["Statement"]
    assert [entry["Resource"] for entry in statements if "sts:AssumeRole" in entry["Action"]] == [
        [{"Fn::GetAtt": ["ServiceWebRole", "Arn"]}, existing_role]
    ]
    assert "StsEndpoint" in resources
    module = template(*options, "--format", "terraform").stdout
    assert "${aws_iam_role.service_web_role.arn}" in module


def test_a_service_with_a_role_stays_reachable_and_loses_its_last_policy():
    options = ("--service", "acme/web", "--service-role", "web")
    assert host_file(template(*options, "--json"))["service"]["web"]["publish"] == ["any"]
    module = template(*options, "--format", "terraform").stdout
    assert re.search(r"managed_policy_arns += \[\]", module)


@pytest.mark.parametrize("values", [["api"], ["a-b=uploads"], ["a-b="], ["a-b", "a_b"]])
def test_an_unusable_service_role_is_refused(values):
    options = [f"--service-role={value}" for value in values]
    assert template("--service", "acme/a-b", "--service", "acme/a_b", *options).returncode == 2


def test_a_host_file_is_checked_here(tmp_path):
    """Rather than on each host, where only a log shows it."""
    file = tmp_path / "host.toml"
    file.write_text('[service.web]\nident = "acme/web"\nchanel = "dev"\n')
    done = template("--file", str(file))
    assert (done.returncode, "did you mean channel?" in done.stderr) == (3, True)
    file.write_text('[service.web]\nident = "acme/web"\n')
    done = template("--file", str(file))
    assert done.returncode == 0
    assert 'none has load_balancers = ["aws-target-group:prod-8080"]' in done.stderr
    assert done.stdout.startswith('AWSTemplateFormatVersion: "2010-09-09"\n')


def test_one_option_locks_the_ring_and_lets_the_first_hosts_run_their_services(tmp_path):
    line = write_key(tmp_path, "ann")
    file = tmp_path / "host.toml"
    file.write_text('[service.web]\nident = "acme/web"\n')
    options = ("--file", str(file), "--operators", str(tmp_path / "ann.pub"))
    text = template(*options).stdout
    assert all(part in text for part in (line, "any-host web.default", "--operators /etc/stead/"))
    assert "any-host" not in template(*options, "--ring-fingerprint", "0" * 32).stdout
    file.write_text('[service.web]\nident = "acme/web"\n[config."web.default"]\nport = 1\n')
    assert template(*options).returncode == 2


@pytest.mark.parametrize(
    ("line", "options"), [("permitted-hosts web.*", ()), ("", ("--ring-fingerprint", "0" * 32))]
)
def test_the_hosts_of_a_closed_group_can_get_permits_from_rules(tmp_path, line, options):
    operators, file = tmp_path / "operators", tmp_path / "host.toml"
    operators.write_text(f"{write_key(tmp_path, 'ann')}\n{line}\n")
    file.write_text('[service.web]\nident = "acme/web"\n')
    done = template("--file", str(file), "--operators", str(operators), *options)
    assert "--aws-identity" in done.stdout
    assert "any-host" not in done.stdout
    assert "stead config secret-readers web.default --rules" in done.stderr


def test_wrong_options_name_what_to_do():
    done = template("--vpc", "vpc-1")
    assert (done.returncode, "must be used together with --subnet" in done.stderr) == (2, True)
    done = template("--format", "terraform", "--json")
    assert (done.returncode, "remove one of the two options" in done.stderr, done.stdout) == (
        2,
        True,
        "",
    )


def test_services_on_a_stock_image_need_a_depot(tmp_path):
    done = template("--service", "acme/web", depot=())
    assert (done.returncode, done.stdout) == (2, "")
    file = tmp_path / "host.toml"
    file.write_text('[service.web]\nident = "acme/web"\nbldr_url = "https://depot.example.org"\n')
    assert template("--file", str(file), depot=()).returncode == 0


def test_a_template_above_the_inline_limit_comes_with_the_option_that_deploys_it():
    options = ("--depot", "ami-1", "--depot-bucket", "--depot-database", "--nat-gateways", "3")
    large = template(*options, "--json", depot=())
    assert len(large.stdout.encode()) > TEMPLATE_MAX
    assert "--s3-bucket" in large.stderr
    assert "--s3-bucket" not in template().stderr


def test_every_isolated_service_admits_its_load_balancer(tmp_path):
    balancer = 'load_balancers = ["aws-target-group:web,port=81"]\n'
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
    services = host_file(template("--file", str(path), "--json"))["service"]
    for name, (_, expected) in cases.items():
        assert services[name].get("publish") == expected
