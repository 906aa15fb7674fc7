"""Every documented `stead aws template` command yields a fleet that an operator can use."""

import re
import shlex
from dataclasses import replace

import pytest

from stead.aws.template.stack import build_fleet_template
from stead.cli.aws import image, template
from supervisor.features.clouds.aws.permissions import load_permissions
from tests.support.aws.fleets import ELB_ARN_PREFIX, FLEETS, SHA256
from tests.support.aws.stack_group import render_user_data
from tests.support.paths import PROJECT

PAGES = [
    *sorted(PROJECT.glob("docs/guides/aws*.md")),
    *sorted(PROJECT.glob("docs/reference/aws*.md")),
    PROJECT / "examples/ec2/README.md",
]
TEXTS = {
    "template --help": template.template.help,
    "image --help": image.image.help,
    **{page.name: page.read_text() for page in PAGES},
}
EXAMPLE = re.compile(r"^[ $]*stead aws template (-(?:\\\n|[^>\n])+)", re.MULTILINE)
PLACEHOLDERS = {
    "\\\n": "",
    "HEX": SHA256,
    "$sha256": SHA256,
    "$archive": "stead.tar.gz",
    "$image": "ami-1",
    "$listener": f"{ELB_ARN_PREFIX}:listener/app/shop/1/2",
}
# The minimal policy in the Systems Manager User Guide.
SESSION_MANAGER = {
    "ssm:UpdateInstanceInformation",
    "ssmmessages:CreateControlChannel",
    "ssmmessages:CreateDataChannel",
    "ssmmessages:OpenControlChannel",
    "ssmmessages:OpenDataChannel",
}


def list_actions_by_policy(document):
    return {
        name: {
            action
            for statement in resource["Properties"]["PolicyDocument"]["Statement"]
            for action in statement["Action"]
        }
        for name, resource in document["Resources"].items()
        if resource["Type"] == "AWS::IAM::Policy"
    }


def generate(example, monkeypatch):
    """Return the template that a command line describes, whatever its output format."""
    for placeholder, value in PLACEHOLDERS.items():
        example = example.replace(placeholder, value)
    monkeypatch.setattr(template, "find_origin_keys", lambda _: ())
    with template.template.make_context("template", shlex.split(example)) as context:
        options = context.params
        for name in ("as_json", "format_", "stack_name"):
            del options[name]
        files = [options.pop(name) for name in ("host_file", "services", "key_files")]
        return build_fleet_template(template.build_fleet(*files, options), load_permissions())


@pytest.mark.parametrize(
    "source", ["template --help", "image --help", "aws-fleets.md", "aws-template.md", "README.md"]
)
def test_the_examples_are_found(source):
    assert EXAMPLE.search(TEXTS[source])


@pytest.mark.parametrize("source", TEXTS)
def test_each_example_has_a_depot_and_session_manager(source, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    fleet_file = TEXTS[source].partition("```toml")[2].partition("```")[0]
    (tmp_path / "fleet.toml").write_text(re.sub("origin_keys.*", "", fleet_file))
    for example in EXAMPLE.findall(TEXTS[source]):
        document = generate(example, monkeypatch)
        if "--file fleet.toml" in example:
            assert 'depot = "https://depot' in fleet_file
        else:
            assert re.search(r"--url https?://depot", render_user_data(document)), example
        for actions in list_actions_by_policy(document).values():
            assert actions >= SESSION_MANAGER, example


@pytest.mark.parametrize("is_enabled", [True, False])
def test_session_manager_comes_with_its_endpoint(is_enabled):
    fleet = replace(FLEETS["endpoints"], session_manager=is_enabled)
    document = build_fleet_template(fleet, load_permissions())
    assert ("SsmmessagesEndpoint" in document["Resources"]) == is_enabled
    granted = SESSION_MANAGER if is_enabled else set()
    assert {
        name: actions & SESSION_MANAGER
        for name, actions in list_actions_by_policy(document).items()
    } == {"HostPolicy": granted, "DepotPolicy": granted}
