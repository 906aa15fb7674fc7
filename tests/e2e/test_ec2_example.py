"""examples/ec2/README.md is typed from top to bottom with AWS's own command line, against moto."""

import shutil
import subprocess
import venv
from hashlib import sha256

import pytest

from steadlib.clouds.aws.client import with_aws
from supervisor.clouds.aws.ring_key import get_or_create_key
from tests.support.aws.cloudformation import delete_routes
from tests.support.aws.fixtures import aws, front  # noqa: F401  fixtures
from tests.support.paths import PROJECT
from tests.support.tutorials import MARK, blocks, missing, typed

pytestmark = [pytest.mark.network, pytest.mark.slow, pytest.mark.timeout(900)]
COMMAND_LINE = "awscli==1.46.3"


def as_in_aws(call):
    """The first host stores the ring's key, and CloudFormation deletes route tables. In moto no
    host runs, and route tables stay.
    """
    if call.action == "DescribeAutoScalingInstances":
        with_aws(lambda aws: get_or_create_key(aws, "/stead/prod/ring-key", "the key"))
    if call.action == "DeleteStack":
        with_aws(lambda aws: delete_routes(aws, "fleet"))


def installed(folder):
    """AWS's command line in an environment of its own: it needs another botocore than Stead."""
    venv.create(folder, with_pip=True)
    subprocess.run(
        [folder / "bin/python", "-m", "pip", "install", "--quiet", "--no-compile", COMMAND_LINE],
        check=True,
    )
    return folder / "bin/aws"


def test_the_example_does_what_it_says(aws, tmp_path):  # noqa: F811  the fixture
    program = shutil.which("aws") or installed(tmp_path / "venv")
    (tmp_path / "dist").mkdir()
    archive = tmp_path / "dist" / "stead-0.3.0-x86_64-linux.tar.gz"
    archive.write_bytes(b"the archive")
    archive.with_name(f"{archive.name}.sha256").write_text(
        f"{sha256(b'the archive').hexdigest()}  {archive.name}\n"
    )
    aws.rules.append(as_in_aws)
    found = blocks((PROJECT / "examples" / "ec2" / "README.md").read_text())
    # a repeated call would find what the first has made
    patient = f'aws() {{ "{program}" --cli-read-timeout 300 "$@"; }}\n'
    script = f"set -eu\n{patient}" + "".join(
        f"{commands}\necho '{MARK.format(number)}'\n" for number, (commands, _) in enumerate(found)
    )
    code, shown = typed(
        script,
        tmp_path,
        timeout_s=700,
        STEAD_ROOT=str(tmp_path / "root"),
        AWS_DEFAULT_REGION="eu-west-1",
    )
    assert code == 0, shown
    for number, (commands, expected) in enumerate(found):
        part = shown.split(MARK.format(number))[0].rsplit("=== block ", 1)[-1].splitlines()
        assert not missing(expected, part), (
            f"after\n{commands}\nnot shown:\n{missing(expected, part)}\nbut\n" + "\n".join(part)
        )
