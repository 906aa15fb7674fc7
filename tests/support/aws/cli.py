"""The real AWS CLI, for tests that run it against moto."""

import shutil
import subprocess
import venv
from pathlib import Path

REQUIREMENT = "awscli==1.46.3"


def provide_aws_cli(directory: Path) -> Path:
    """Find the AWS CLI, or install it in a virtualenv, because it needs another botocore."""
    if program := shutil.which("aws"):
        return Path(program)
    venv.create(directory, with_pip=True)
    pip = [directory / "bin/python", "-m", "pip"]
    subprocess.run([*pip, "install", "--quiet", "--no-compile", REQUIREMENT], check=True)
    return directory / "bin/aws"
