"""A new instance gets the ring's key by its AWS identity, and a wrong one does not."""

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
from supervisor.clouds.aws.identity import admit, identify_by_document
from supervisor.ring.admission.core.rules import HostIdentity, HostRule, ProofKind
from tests.support.aws.fake_aws import ACCOUNT, Front, MetadataService, serving
from tests.support.aws.identity_document import authority, document, signed
from tests.support.aws.instances import Instances
from tests.support.ring.joining import (
    LOCAL,
    STEAD,
    journal,
    member,
    port_of,
    said,
    stead,
)
from tests.support.supervisor.real_supervisor import Supervised, supervised

pytestmark = pytest.mark.slow
RULES = f"""[[host]]
account = "{ACCOUNT}"
role = "stead-host"
tags = {{ ring = "prod" }}
"""


def prepared(role: str = "stead-host", **tags: str) -> tuple[str, dict[str, str]]:
    """A new instance with these tags, and the credentials of its role."""

    async def main() -> tuple[str, dict[str, str]]:
        aws = Aws()
        try:
            given = [
                {
                    "ResourceType": "instance",
                    "Tags": [{"Key": name, "Value": value} for name, value in tags.items()],
                }
            ]
            found = await aws.call(
                "ec2",
                "RunInstances",
                ImageId="ami-12c6146b",
                MinCount=1,
                MaxCount=1,
                TagSpecifications=given,
            )
            name = found["Instances"][0]["InstanceId"]
            return name, await credentials(aws, name, role)
        finally:
            await aws.close()

    return asyncio.run(main())


async def credentials(aws: Aws, instance: str, role: str) -> dict[str, str]:
    arn = f"arn:aws:iam::{ACCOUNT}:role/{role}"
    keys = (await aws.call("sts", "AssumeRole", RoleArn=arn, RoleSessionName=instance))[
        "Credentials"
    ]
    return {
        "AWS_ACCESS_KEY_ID": keys["AccessKeyId"],
        "AWS_SECRET_ACCESS_KEY": keys["SecretAccessKey"],
        "AWS_SESSION_TOKEN": keys["SessionToken"],
    }


def role_of(instance: str) -> dict[str, str]:
    """The credentials of an instance that another test's fleet has launched."""

    async def main() -> dict[str, str]:
        aws = Aws()
        try:
            return await credentials(aws, instance, "stead-host")
        finally:
            await aws.close()

    return asyncio.run(main())


@pytest.fixture
def ring(aws: Front, tmp_path: Path) -> Iterator[tuple[Supervised, str]]:
    """A member with join rules, and the ring's fingerprint."""
    (tmp_path / "rules.toml").write_text(RULES)
    with member(tmp_path / "h1") as first:
        applied = stead(first, "ring", "join-rules", "apply", str(tmp_path / "rules.toml"))
        assert "ring prod has 1 join rule" in applied.stderr, applied.stderr
        assert stead(first, "ring", "join-rules", "show").stdout == RULES
        yield first, applied.stderr.partition("--ring-fingerprint ")[2].split()[0]


def attempt(
    root: Path, at: Supervised, fingerprint: str, environ: dict[str, str], proof: str, words: str
) -> str:
    """What a new host says until these words. On a busy machine a member may not answer in time at
    first.
    """
    options = [
        "--ring=prod",
        f"--ring-fingerprint={fingerprint}",
        f"--join-with={proof}",
        f"--peer={port_of(at)}",
        *LOCAL,
    ]
    return said([STEAD, "sup", "run", "--root", str(root), *options], environ, words)


def test_an_instance_that_matches_joins(
    aws: Front, ring: tuple[Supervised, str], tmp_path: Path
) -> None:
    first, fingerprint = ring
    name, environ = prepared(ring="prod")
    options = (
        "--ring=prod",
        f"--ring-fingerprint={fingerprint}",
        "--join-with=aws-sts",
        f"--peer={port_of(first)}",
    )
    with supervised(
        Root(tmp_path / "h2"), "--listen-gossip=127.0.0.1:0", *LOCAL[1:], *options, env=environ
    ) as second:
        second.until("it is in the ring", lambda: second.ask("ring status")["counts"]["alive"] == 2)
    assert re.search(
        rf"sent the ring key to \S+: {name} of account {ACCOUNT} with role stead-host",
        journal(first),
    )
    assert aws.calls["ec2:DescribeInstances"]


def test_an_instance_needs_only_its_tag_and_its_role(aws: Front, tmp_path: Path) -> None:
    """As `stead aws template` starts it: no address, no key, no secret."""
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
        metadata.be(name, address=address)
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
            **role_of(name),
        }
        second = stack.enter_context(supervised(Root(tmp_path / "new"), *options, env=environ))
        second.until("it is in the ring", lambda: second.ask("ring status")["counts"]["alive"] == 2)


def test_an_instance_that_does_not_match_stays_out(
    ring: tuple[Supervised, str], tmp_path: Path
) -> None:
    first, fingerprint = ring
    reason = "the tag ring is test, not prod"
    assert reason not in attempt(
        tmp_path / "h2",
        first,
        fingerprint,
        prepared(ring="test")[1],
        "aws-sts",
        "rejected the proof",
    )
    first.until("the reason is in the journal", lambda: reason in journal(first))


def test_another_ring_gets_no_proof(
    aws: Front, ring: tuple[Supervised, str], tmp_path: Path
) -> None:
    attempt(
        tmp_path / "h2",
        ring[0],
        "0" * 32,
        prepared(ring="prod")[1],
        "aws-sts",
        f"its fingerprint is {ring[1]}, but {'0' * 32} was expected",
    )
    assert not aws.calls["sts:GetCallerIdentity"]


def test_an_identity_document_admits_one_host(
    aws: Front, imds: MetadataService, ring: tuple[Supervised, str], tmp_path: Path
) -> None:
    """It can be read by all programs of the instance, and used again: the first host gets the
    key.
    """
    first, fingerprint = ring
    rules = (
        RULES.replace('role = "stead-host"\n', "")
        + f"[certificates]\neu-west-1 = '''{authority()[1]}'''\n"
    )
    (tmp_path / "rules.toml").write_text(rules)
    assert stead(first, "ring", "join-rules", "apply", str(tmp_path / "rules.toml")).returncode == 0
    name, _ = prepared(ring="prod")
    imds.values["dynamic/instance-identity/rsa2048"] = signed(
        document(name, account=ACCOUNT, started=datetime.fromtimestamp(clock.wall(), UTC))
    )
    attempt(
        tmp_path / "h2", first, fingerprint, {}, "aws-instance", "received the key for ring prod"
    )
    assert re.search(rf"sent the ring key to \S+: {name} of account {ACCOUNT}", journal(first))
    assert name in stead(first, "ring", "token", "list").stdout
    attempt(tmp_path / "h3", first, fingerprint, {}, "aws-instance", "rejected the proof")
    first.until("the reason is in the journal", lambda: "was used 1 of 1 times" in journal(first))


def test_an_identity_document_is_accepted_soon_after_the_start_only() -> None:
    now = datetime(2026, 1, 1, tzinfo=UTC)
    certificates = {"eu-west-1": authority()[1]}
    text = signed(document("i-1", account=ACCOUNT, started=now))
    identity = identify_by_document(text, certificates, now.timestamp() + 3599)
    until = now.timestamp() + 3600
    assert (identity.proof, identity.instance_id, identity.role, identity.single_use_until) == (
        ProofKind.DOCUMENT,
        "i-1",
        "",
        until,
    )
    with pytest.raises(DeniedError, match="accepted for 60 minutes"):
        identify_by_document(text, certificates, until)
    with pytest.raises(DeniedError, match="no certificate for region eu-west-1"):
        identify_by_document(text, {}, until)


def test_the_instance_must_live_in_the_account_that_was_proved(aws: Front) -> None:
    """A session name can be that of an instance of the member's own account."""

    async def main() -> None:
        connection = Aws()

        async def admitted(**change: Any) -> HostIdentity:
            """By a rule for a tag, which any value fits."""
            identity = HostIdentity(
                **{"proof": ProofKind.STS, "account": ACCOUNT, "region": "eu-west-1", "role": "r"}
                | change
            )
            rules = [HostRule(line=1, account=identity.account, role="r", tags={"ring": "*"})]
            return await admit(connection, rules, identity)

        try:
            tags = [{"ResourceType": "instance", "Tags": [{"Key": "ring", "Value": "prod"}]}]
            made = await connection.call(
                "ec2",
                "RunInstances",
                ImageId="ami-12c6146b",
                MinCount=1,
                MaxCount=1,
                TagSpecifications=tags,
            )
            name = made["Instances"][0]["InstanceId"]
            assert (await admitted(instance_id=name)).tags == {"ring": "prod"}
            with pytest.raises(DeniedError, match="was not found in its account"):
                await admitted(instance_id=name, account="2" * 12)
            with pytest.raises(DeniedError, match="is not an EC2 instance"):
                await admitted()
            with pytest.raises(NotFoundError, match="does not exist"):
                await admitted(instance_id="i-0123456789abcdef0")
            await connection.call("ec2", "TerminateInstances", InstanceIds=[name])
            with pytest.raises(DeniedError, match="is terminated"):
                await admitted(instance_id=name)
        finally:
            await connection.close()

    asyncio.run(main())
