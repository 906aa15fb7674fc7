"""Terraform with the AWS provider of this machine, which calls nothing but a simulation of AWS.

TERRAFORM_MIRROR is a folder with the provider, as `terraform providers mirror FOLDER` makes it.
Nothing is fetched from a registry.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

MIRROR = os.environ.get("TERRAFORM_MIRROR", "")
installed = pytest.mark.skipif(
    not shutil.which("terraform") or not MIRROR,
    reason="needs terraform, and in TERRAFORM_MIRROR a folder with its AWS provider",
)
SERVICES = (
    "autoscaling",
    "cloudwatchlogs",
    "ec2",
    "elbv2",
    "iam",
    "rds",
    "route53",
    "s3",
    "ssm",
    "sts",
)
UNUSED = {"timeouts", "mixed_instances_policy", "predictive_scaling_configuration"}  # large ones
PROVIDER = """\
provider "aws" {{
  region                      = "eu-west-1"
  access_key                  = "test"
  secret_key                  = "test"
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  s3_use_path_style           = true
  endpoints {{
{endpoints}
  }}
}}
"""


class Terraform:
    """A folder with a module. `url`: of the simulation."""

    def __init__(self, folder: Path, url: str) -> None:
        self.folder = folder
        settings = folder / "terraform.rc"
        settings.write_text(
            f'provider_installation {{\n  filesystem_mirror {{\n    path = "{MIRROR}"\n  }}\n}}\n'
        )
        endpoints = "\n".join(
            f'    {service:{max(map(len, SERVICES))}} = "{url}"' for service in SERVICES
        )
        (folder / "provider.tf").write_text(PROVIDER.format(endpoints=endpoints))
        own = {
            "TF_CLI_CONFIG_FILE": str(settings),
            "CHECKPOINT_DISABLE": "1",
            "AWS_ENDPOINT_URL": url,
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        self._environ = {**os.environ, **own}

    def write(self, module: str) -> None:
        (self.folder / "main.tf").write_text(module)

    def run(self, *command: str, codes: tuple[int, ...] = (0,)) -> str:
        """What it prints."""
        done = subprocess.run(
            ["terraform", *command],
            cwd=self.folder,
            env=self._environ,
            capture_output=True,
            text=True,
            timeout=400,
            check=False,
        )
        assert done.returncode in codes, f"{command}: {done.stdout[-3000:]}{done.stderr[-3000:]}"
        return done.stdout


def names(block: dict[str, Any]) -> dict[str, Any]:
    """Of a block in `terraform providers schema -json`."""
    attributes: dict[str, Any] = block.get("attributes", {})
    given = sorted(
        name for name, each in attributes.items() if each.get("required") or each.get("optional")
    )
    inner = {
        name: names(each["block"])
        for name, each in sorted(block.get("block_types", {}).items())
        if name not in UNUSED
    }
    return {
        "arguments": given,
        "attributes": sorted(attributes.keys() - set(given)),
        "blocks": inner,
    }
