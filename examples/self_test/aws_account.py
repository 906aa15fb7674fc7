"""Use one region of an AWS account through the AWS CLI."""

from __future__ import annotations

import json
import re
from typing import Any

from self_test.runner import Runner, StepError, poll

VCPU_QUOTA = ("--service-code=ec2", "--quota-code=L-1216C47A")
# That quota covers the On-Demand Instances of these families.
STANDARD_TYPE = re.compile(r"([acdhimrtz]|im|is)\d")
COMMAND_IN_PROGRESS = ("Pending", "InProgress", "Delayed")


class Account:
    """The account of the user's current credentials."""

    def __init__(self, runner: Runner, region: str) -> None:
        self._runner, self.region = runner, region
        runner.environ |= {"AWS_PAGER": "", "AWS_CLI_AUTO_PROMPT": "off"}

    def run(self, command: str, *options: str) -> str:
        shared = (f"--region={self.region}", "--output=json", "--cli-read-timeout=300")
        return self._runner.run("aws", *command.split(), *options, *shared)

    def query(self, command: str, query: str, *options: str) -> Any:
        return json.loads(self.run(command, f"--query={query}", *options) or "null") or []

    def check_vcpus(self, needed: int) -> None:
        quota = int(self.query("service-quotas get-service-quota", "Quota.Value", *VCPU_QUOTA) or 0)
        instances = self.query(
            "ec2 describe-instances",
            "Reservations[].Instances[]",
            "--filters=Name=instance-state-name,Values=pending,running",
        )
        used = sum(
            instance["CpuOptions"]["CoreCount"] * instance["CpuOptions"]["ThreadsPerCore"]
            for instance in instances
            if STANDARD_TYPE.match(instance["InstanceType"])
            and instance.get("InstanceLifecycle") != "spot"
        )
        if used + needed > quota:
            raise StepError(
                f"the test needs {needed} vCPUs, but the quota is {quota}, of which {used} are in "
                "use. Request more with:\naws service-quotas request-service-quota-increase "
                f"{' '.join(VCPU_QUOTA)} --desired-value={used + needed} --region={self.region}"
            )

    def run_script(self, instance: str, script: str) -> str:
        """Run a script as root through Systems Manager, which stores it and its output."""
        for _ in poll(f"{instance} has connected to Systems Manager"):
            if "Online" in self.query(
                "ssm describe-instance-information",
                "InstanceInformationList[].PingStatus",
                f"--filters=Key=InstanceIds,Values={instance}",
            ):
                break
        parameters = self._runner.directory / "command.json"
        parameters.write_text(json.dumps({"commands": [script]}))
        command = "--command-id=" + self.query(
            "ssm send-command",
            "Command.CommandId",
            "--document-name=AWS-RunShellScript",
            f"--instance-ids={instance}",
            f"--parameters=file://{parameters}",
        )
        for _ in poll(f"the script on {instance} has finished"):
            # Unlike get-command-invocation, this does not fail while the command is still unknown.
            status = self.query(
                "ssm list-command-invocations", "CommandInvocations[0].Status", command
            )
            if status and status not in COMMAND_IN_PROGRESS:
                break
        result = self.query("ssm get-command-invocation", "@", command, f"--instance-id={instance}")
        output: str = result["StandardOutputContent"]
        if status != "Success":
            errors = result["StandardErrorContent"]
            raise StepError(f"the script on {instance} has the status {status}\n{output}{errors}")
        return output

    def delete_bucket(self, name: str) -> None:
        """Delete a bucket with all versions of its objects, if this account has it."""
        if name not in self.query("s3api list-buckets", "Buckets[].Name"):
            return
        bucket = f"--bucket={name}"
        versions = self.query(
            "s3api list-object-versions",
            "[Versions, DeleteMarkers][].{Key: Key, VersionId: VersionId}",
            bucket,
        )
        for start in range(0, len(versions), 100):  # This keeps the command line short.
            batch = json.dumps({"Objects": versions[start : start + 100]})
            self.run("s3api delete-objects", bucket, f"--delete={batch}")
        self.run("s3api delete-bucket", bucket)

    def delete_parameters(self, path: str) -> None:
        for name in self.query(
            "ssm get-parameters-by-path", "Parameters[].Name", f"--path={path}", "--recursive"
        ):
            self.run("ssm delete-parameter", f"--name={name}")

    def list_stacks(self, name: str) -> list[str]:
        """Return the IDs of the stacks with a name. AWS lists a deleted stack for 90 days."""
        query = f"StackSummaries[?StackName=='{name}'].StackId"
        return list(self.query("cloudformation list-stacks", query))

    def delete_volume(self, volume: str) -> None:
        selection = f"--filters=Name=volume-id,Values={volume}"
        if self.query("ec2 describe-volumes", "Volumes[?State!='deleting']", selection):
            self.run("ec2 delete-volume", f"--volume-id={volume}")
