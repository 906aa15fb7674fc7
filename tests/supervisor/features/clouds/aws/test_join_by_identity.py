"""Tests for joining a ring with an AWS identity.

A new instance proves its identity through STS or its instance identity document. A member sends it
the ring's encryption key if the identity matches the join rules.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from steadlib.clouds.aws.client import Aws
from steadlib.errors import DeniedError, NotFoundError
from supervisor.base import clock
from supervisor.features.clouds.aws.identity import admit, identify_by_document
from supervisor.features.clouds.aws.join.core.rule_matching import HostIdentity, ProofKind
from supervisor.ring.admission.core.rules import HostRule
from tests.support.aws.fake_aws import ACCOUNT, AwsProxy, MetadataService, serving
from tests.support.aws.identity_document import document, get_signing_identity, sign_document
from tests.support.aws.instances import Instances
from tests.support.ring.joining import (
    LOCAL,
    STEAD,
    get_gossip_address,
    read_journal_text,
    read_stderr_until,
    running_member,
    stead,
)
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor

pytestmark = pytest.mark.slow
RULES = f"""[[host]]
account = "{ACCOUNT}"
role = "stead-host"
tags = {{ ring = "prod" }}
"""


def launch_instance(role: str = "stead-host", **tags: str) -> tuple[str, dict[str, str]]:
    """Launch a tagged instance, and return its ID and role credentials."""

    async def main() -> tuple[str, dict[str, str]]:
        aws = Aws()
        try:
            tag_specifications = [
                {
                    "ResourceType": "instance",
                    "Tags": [{"Key": name, "Value": value} for name, value in tags.items()],
                }
            ]
            response = await aws.call(
                "ec2",
                "RunInstances",
                ImageId="ami-12c6146b",
                MinCount=1,
                MaxCount=1,
                TagSpecifications=tag_specifications,
            )
            name = response["Instances"][0]["InstanceId"]
            return name, await assume_role(aws, name, role)
        finally:
            await aws.close()

    return asyncio.run(main())


async def assume_role(aws: Aws, instance: str, role: str) -> dict[str, str]:
    arn = f"arn:aws:iam::{ACCOUNT}:role/{role}"
    keys = (await aws.call("sts", "AssumeRole", RoleArn=arn, RoleSessionName=instance))[
        "Credentials"
    ]
    return {
        "AWS_ACCESS_KEY_ID": keys["AccessKeyId"],
        "AWS_SECRET_ACCESS_KEY": keys["SecretAccessKey"],
        "AWS_SESSION_TOKEN": keys["SessionToken"],
    }


def get_role_credentials(instance: str) -> dict[str, str]:
    """Return role credentials for an existing instance."""

    async def main() -> dict[str, str]:
        aws = Aws()
        try:
            return await assume_role(aws, instance, "stead-host")
        finally:
            await aws.close()

    return asyncio.run(main())


@pytest.fixture
def ring(aws: AwsProxy, tmp_path: Path) -> Iterator[tuple[RealSupervisor, str]]:
    """Yield a ring member that has join rules, and the ring's fingerprint."""
    (tmp_path / "rules.toml").write_text(RULES)
    with running_member(tmp_path / "h1") as first:
        applied = stead(first, "ring", "join-rules", "apply", str(tmp_path / "rules.toml"))
        assert "ring prod has 1 join rule" in applied.stderr, applied.stderr
        assert stead(first, "ring", "join-rules", "show").stdout == RULES
        yield first, applied.stderr.partition("--ring-fingerprint ")[2].split()[0]


def attempt_join(
    root: Path,
    peer: RealSupervisor,
    fingerprint: str,
    environ: dict[str, str],
    proof: str,
    expected_text: str,
) -> str:
    """Start a new supervisor and return its output up to `expected_text`.

    On a busy machine, its first attempts to reach the peer may time out.
    """
    options = [
        "--ring=prod",
        f"--ring-fingerprint={fingerprint}",
        f"--join-with={proof}",
        f"--peer={get_gossip_address(peer)}",
        *LOCAL,
    ]
    return read_stderr_until(
        [STEAD, "sup", "run", "--root", str(root), *options], environ, expected_text
    )


def test_an_instance_that_matches_joins(
    aws: AwsProxy, ring: tuple[RealSupervisor, str], tmp_path: Path
) -> None:
    first, fingerprint = ring
    name, environ = launch_instance(ring="prod")
    options = (
        "--ring=prod",
        f"--ring-fingerprint={fingerprint}",
        "--join-with=aws-sts",
        f"--peer={get_gossip_address(first)}",
    )
    with run_supervisor(
        Root(tmp_path / "h2"), "--listen-gossip=127.0.0.1:0", *LOCAL[1:], *options, env=environ
    ) as second:
        second.until(
            "the new host has joined the ring",
            lambda: second.send_command("ring status")["counts"]["alive"] == 2,
        )
    assert re.search(
        rf"sent the ring key to \S+: {name} of account {ACCOUNT} with role stead-host",
        read_journal_text(first),
    )
    assert aws.calls["ec2:DescribeInstances"]


def test_an_instance_needs_only_its_tag_and_its_role(aws: AwsProxy, tmp_path: Path) -> None:
    """Hosts from `stead aws template` start without a peer address, key or secret."""
    (tmp_path / "rules.toml").write_text(RULES)
    with ExitStack() as stack:
        fleet = Instances(aws, tmp_path, stack)
        first = fleet.start(*fleet.launch())
        applied = json.loads(
            stead(
                first, "ring", "join-rules", "apply", str(tmp_path / "rules.toml"), "--json"
            ).stdout
        )
        name, address = fleet.launch()
        metadata = MetadataService()
        metadata.set_instance(name, address=address)
        stack.enter_context(serving(metadata.server))
        options = [
            *("--ring=prod", f"--ring-fingerprint={applied['fingerprint']}", "--join-with=aws-sts"),
            *(
                f"--join=ec2:tag:ring=prod,port={fleet.port}",
                f"--listen-gossip={address}:{fleet.port}",
                *LOCAL[1:],
            ),
        ]
        environ = {
            "AWS_EC2_METADATA_SERVICE_ENDPOINT": metadata.url,
            "AWS_EC2_METADATA_DISABLED": "false",
            **get_role_credentials(name),
        }
        second = stack.enter_context(run_supervisor(Root(tmp_path / "new"), *options, env=environ))
        second.until(
            "the new host has joined the ring",
            lambda: second.send_command("ring status")["counts"]["alive"] == 2,
        )


def test_instance_that_does_not_match_is_rejected(
    ring: tuple[RealSupervisor, str], tmp_path: Path
) -> None:
    """The reason appears only in the member's journal and is not revealed to the rejected host."""
    first, fingerprint = ring
    reason = "the tag ring is test, not prod"
    assert reason not in attempt_join(
        tmp_path / "h2",
        first,
        fingerprint,
        launch_instance(ring="test")[1],
        "aws-sts",
        "rejected the proof",
    )
    first.until("the reason is in the journal", lambda: reason in read_journal_text(first))


def test_proof_is_not_sent_to_a_ring_with_the_wrong_fingerprint(
    aws: AwsProxy, ring: tuple[RealSupervisor, str], tmp_path: Path
) -> None:
    attempt_join(
        tmp_path / "h2",
        ring[0],
        "0" * 32,
        launch_instance(ring="prod")[1],
        "aws-sts",
        f"its fingerprint is {ring[1]}, but {'0' * 32} was expected",
    )
    assert not aws.calls["sts:GetCallerIdentity"]


def test_an_identity_document_admits_one_host(
    aws: AwsProxy, imds: MetadataService, ring: tuple[RealSupervisor, str], tmp_path: Path
) -> None:
    """Any program on the instance can read and replay the document, so it is single-use."""
    first, fingerprint = ring
    rules = (
        RULES.replace('role = "stead-host"\n', "")
        + f"[certificates]\neu-west-1 = '''{get_signing_identity()[1]}'''\n"
    )
    (tmp_path / "rules.toml").write_text(rules)
    assert stead(first, "ring", "join-rules", "apply", str(tmp_path / "rules.toml")).returncode == 0
    name, _ = launch_instance(ring="prod")
    imds.values["dynamic/instance-identity/rsa2048"] = sign_document(
        document(name, account=ACCOUNT, started=datetime.fromtimestamp(clock.wall(), UTC))
    )
    attempt_join(
        tmp_path / "h2", first, fingerprint, {}, "aws-instance", "received the key for ring prod"
    )
    assert re.search(
        rf"sent the ring key to \S+: {name} of account {ACCOUNT}", read_journal_text(first)
    )
    assert name in stead(first, "ring", "token", "list").stdout
    attempt_join(tmp_path / "h3", first, fingerprint, {}, "aws-instance", "rejected the proof")
    first.until(
        "the reason is in the journal", lambda: "was used 1 of 1 times" in read_journal_text(first)
    )


def test_identity_document_expires_an_hour_after_launch() -> None:
    now = datetime(2026, 1, 1, tzinfo=UTC)
    certificates = {"eu-west-1": get_signing_identity()[1]}
    text = sign_document(document("i-1", account=ACCOUNT, started=now))
    identity = identify_by_document(text, certificates, now.timestamp() + 3599)
    expires_at = now.timestamp() + 3600
    assert (identity.proof, identity.instance_id, identity.role, identity.single_use_until) == (
        ProofKind.DOCUMENT,
        "i-1",
        "",
        expires_at,
    )
    with pytest.raises(DeniedError, match="accepted for 60 minutes"):
        identify_by_document(text, certificates, expires_at)
    with pytest.raises(DeniedError, match="no certificate for region eu-west-1"):
        identify_by_document(text, {}, expires_at)


def test_instance_must_be_running_in_the_authenticated_account(aws: AwsProxy) -> None:
    """A caller in another account could use one of this account's instance IDs as a session
    name.
    """

    async def main() -> None:
        connection = Aws()

        async def admit_host(**overrides: Any) -> HostIdentity:
            """Check an identity against a rule that accepts any value of the `ring` tag."""
            identity = HostIdentity(
                **{"proof": ProofKind.STS, "account": ACCOUNT, "region": "eu-west-1", "role": "r"}
                | overrides
            )
            rules = [HostRule(line=1, account=identity.account, role="r", tags={"ring": "*"})]
            return await admit(connection, rules, identity)

        try:
            tags = [{"ResourceType": "instance", "Tags": [{"Key": "ring", "Value": "prod"}]}]
            response = await connection.call(
                "ec2",
                "RunInstances",
                ImageId="ami-12c6146b",
                MinCount=1,
                MaxCount=1,
                TagSpecifications=tags,
            )
            name = response["Instances"][0]["InstanceId"]
            assert (await admit_host(instance_id=name)).tags == {"ring": "prod"}
            with pytest.raises(DeniedError, match="was not found in its account"):
                await admit_host(instance_id=name, account="2" * 12)
            with pytest.raises(DeniedError, match="is not an EC2 instance"):
                await admit_host()
            with pytest.raises(NotFoundError, match="does not exist"):
                await admit_host(instance_id="i-0123456789abcdef0")
            await connection.call("ec2", "TerminateInstances", InstanceIds=[name])
            with pytest.raises(DeniedError, match="is terminated"):
                await admit_host(instance_id=name)
        finally:
            await connection.close()

    asyncio.run(main())
