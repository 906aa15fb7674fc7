"""Assume the IAM role of a service with the host's credentials."""

from __future__ import annotations

from steadlib.clouds.aws.client import Aws
from steadlib.clouds.aws.errors import ACCESS_DENIED_CODES
from steadlib.errors import DeniedError
from supervisor.model.aws_role import SESSION_S, RoleSession


async def assume_role(aws: Aws, role: str, session_name: str) -> RoleSession:
    """Return new credentials for the role. Raise DeniedError if the host may not assume it."""
    try:
        response = await aws.call(
            "sts",
            "AssumeRole",
            RoleArn=role,
            RoleSessionName=session_name,
            DurationSeconds=SESSION_S,
        )
    except DeniedError as error:
        if error.data.get("code") not in ACCESS_DENIED_CODES:
            raise
        # AWS gives the same response for a role that does not exist.
        raise DeniedError(
            f"AWS role {role}",
            "does not exist, or this host is not allowed to assume it",
            next=(
                "allow sts:AssumeRole for the host's role in this role's trust policy, and on this "
                "role in the host's policy; stead aws doctor shows the host's role"
            ),
            code=error.data["code"],
            why=error.data.get("why", ""),
        ) from None
    credentials = response["Credentials"]
    return RoleSession(
        access_key_id=credentials["AccessKeyId"],
        secret_access_key=credentials["SecretAccessKey"],
        session_token=credentials["SessionToken"],
        expires_at=credentials["Expiration"].timestamp(),
        region=await aws.region(),
    )
