"""Export and revert the configuration, secrets and uploaded files of a service group.

The ring stores a group's state. An export is meant for backups and contains the secrets in plain
text. A checkpoint leaves the secrets encrypted, so it also covers those that this host cannot
decrypt.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Mapping

from stead.project.agent.projects import read_applied_config
from stead.project.agent.secret_store import read_group_secrets
from stead.project.agent_protocol.operations import ForgetSecrets, ReadConfig, ReplaceFiles
from stead.project.backups.cutover_rules import Checkpoint
from steadlib.errors import DeniedError
from supervisor.backups.backup_manifest import GroupSettings
from supervisor.client.local_supervisor import send
from supervisor.model.messages.config import ApplyConfig, ChangeSecretReaders, StoreSecret
from supervisor.model.messages.file import RemoveFile, UploadFile
from supervisor.model.messages.host_file import GetGroupDocuments


def export_group(group: str) -> GroupSettings:
    values, unreadable_secrets = read_group_secrets(group)
    if unreadable_secrets:
        raise DeniedError(
            "this host",
            f"cannot read the secret {unreadable_secrets[0]} of {group}",
            next="stead up",
        )
    return GroupSettings(
        config=read_applied_config(ReadConfig(group)),
        secrets=values,
        files=take_checkpoint(group).files,
    )


def take_checkpoint(group: str) -> Checkpoint:
    documents = send(GetGroupDocuments(group=group))
    return Checkpoint(
        config=documents.config,
        secrets=encode_bodies(documents.secrets),
        files=encode_bodies(documents.files),
    )


def encode_bodies(bodies: Mapping[str, bytes]) -> dict[str, str]:
    return {name: b64encode(body).decode() for name, body in bodies.items()}


def revert_group(group: str, checkpoint: Checkpoint, author: str) -> None:
    """Revert a group to a checkpoint, writing only the differences.

    No service in the group may be running.
    """
    current = take_checkpoint(group)
    for name, body in checkpoint.secrets.items():
        if current.secrets.get(name) != body:
            send(StoreSecret(group=group, key=name, body=b64decode(body), by=author))
    if current.config != checkpoint.config:
        toml = checkpoint.config.encode()
        reason = "a restore was rolled back"
        send(
            ApplyConfig(
                group=group, body=toml, replace=True, operator_reason=reason, by=author, wait_s=0
            )
        )
    added_secrets = sorted(current.secrets.keys() - checkpoint.secrets.keys())
    forget_secrets(ForgetSecrets(group, added_secrets, author))
    replace_files(ReplaceFiles(group, checkpoint.files, author))


def forget_secrets(request: ForgetSecrets) -> None:
    if request.names:
        # The request that changes who can read secrets can also delete secrets.
        send(
            ChangeSecretReaders(
                group=request.group, keys_to_delete=list(request.names), by=request.by
            )
        )


def replace_files(request: ReplaceFiles) -> None:
    """Replace all of a group's files with the Base64-encoded files in the request."""
    for name in take_checkpoint(request.group).files.keys() - request.files.keys():
        send(RemoveFile(group=request.group, name=name, by=request.by))
    for name, content in request.files.items():
        send(
            UploadFile(
                group=request.group, name=name, data=b64decode(content), by=request.by, wait_s=0
            )
        )


OPERATIONS = (forget_secrets, replace_files)
