"""Helpers for running Terraform against a fake AWS endpoint.

TERRAFORM_MIRROR must name a directory that contains the AWS provider, as created by `terraform
providers mirror`. Nothing is downloaded from a registry.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

MIRROR = os.environ.get("TERRAFORM_MIRROR", "")
needs_terraform = pytest.mark.skipif(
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
# These schema blocks are large, and no test needs them.
IGNORED_BLOCKS = {"timeouts", "mixed_instances_policy", "predictive_scaling_configuration"}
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
    """A Terraform working directory whose AWS provider sends all calls to `url`."""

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
        overrides = {
            "TF_CLI_CONFIG_FILE": str(settings),
            "CHECKPOINT_DISABLE": "1",
            "AWS_ENDPOINT_URL": url,
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        self._environ = {**os.environ, **overrides}

    def write(self, module: str) -> None:
        (self.folder / "main.tf").write_text(module)

    def run(self, *command: str, codes: tuple[int, ...] = (0,)) -> str:
        """Run a Terraform command, check its exit code, and return its standard output."""
        result = subprocess.run(
            ["terraform", *command],
            cwd=self.folder,
            env=self._environ,
            capture_output=True,
            text=True,
            timeout=400,
            check=False,
        )
        assert result.returncode in codes, (
            f"{command}: {result.stdout[-3000:]}{result.stderr[-3000:]}"
        )
        return result.stdout


def list_schema_names(block: dict[str, Any]) -> dict[str, Any]:
    """Return the names that a block in `terraform providers schema -json` defines."""
    attributes: dict[str, Any] = block.get("attributes", {})
    arguments = sorted(
        name
        for name, schema in attributes.items()
        if schema.get("required") or schema.get("optional")
    )
    nested_blocks = {
        name: list_schema_names(schema["block"])
        for name, schema in sorted(block.get("block_types", {}).items())
        if name not in IGNORED_BLOCKS
    }
    return {
        "arguments": arguments,
        "attributes": sorted(attributes.keys() - set(arguments)),
        "blocks": nested_blocks,
    }
