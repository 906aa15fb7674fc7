"""Run the commands in examples/ec2/README.md with the real AWS CLI against moto, an AWS mock."""

from hashlib import sha256

import pytest

from steadlib.clouds.aws.client import with_aws
from supervisor.features.clouds.aws.ring_key import get_or_create_key
from tests.support.aws.cli import provide_aws_cli
from tests.support.aws.cloudformation import delete_routes
from tests.support.aws.fixtures import aws, aws_proxy  # noqa: F401  fixtures
from tests.support.paths import PROJECT
from tests.support.tutorials import (
    BLOCK_END_MARKER,
    find_missing_lines,
    parse_shell_blocks,
    run_shell_script,
)

pytestmark = [pytest.mark.network, pytest.mark.slow, pytest.mark.timeout(900)]


def simulate_side_effects(call):
    """Simulate two effects that moto lacks.

    On AWS, the first instance stores the ring key, and CloudFormation deletes the route tables.
    """
    if call.action == "DescribeAutoScalingInstances":
        with_aws(lambda aws: get_or_create_key(aws, "/stead/prod/ring-key", "the key"))
    if call.action == "DeleteStack":
        with_aws(lambda aws: delete_routes(aws, "fleet"))


def test_example_commands_print_the_documented_output(aws, tmp_path):  # noqa: F811  the fixture
    program = provide_aws_cli(tmp_path / "venv")
    (tmp_path / "dist").mkdir()
    archive = tmp_path / "dist" / "stead-0.6.0-x86_64-linux.tar.gz"
    archive.write_bytes(b"the archive")
    archive.with_name(f"{archive.name}.sha256").write_text(
        f"{sha256(b'the archive').hexdigest()}  {archive.name}\n"
    )
    aws.rules.append(simulate_side_effects)
    steps = parse_shell_blocks((PROJECT / "examples" / "ec2" / "README.md").read_text())
    # Use a long timeout, because a retry would conflict with the resources from the first call.
    aws_wrapper = f'aws() {{ "{program}" --cli-read-timeout 300 "$@"; }}\n'
    script = f"set -eu\n{aws_wrapper}" + "".join(
        f"{commands}\necho '{BLOCK_END_MARKER.format(number)}'\n"
        for number, (commands, _) in enumerate(steps)
    )
    code, output = run_shell_script(
        script,
        tmp_path,
        timeout_s=700,
        STEAD_ROOT=str(tmp_path / "root"),
        AWS_DEFAULT_REGION="eu-west-1",
    )
    assert code == 0, output
    for number, (commands, expected) in enumerate(steps):
        block_output = (
            output.split(BLOCK_END_MARKER.format(number))[0]
            .rsplit("=== block ", 1)[-1]
            .splitlines()
        )
        assert not find_missing_lines(expected, block_output), (
            f"after\n{commands}\nmissing lines:\n{find_missing_lines(expected, block_output)}\n"
            "output:\n" + "\n".join(block_output)
        )
