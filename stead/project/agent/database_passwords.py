"""The agent operation that replaces the generated password of a project's database server.

It runs on the data host, which can read both the server's and the application's secrets.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from hart.config.secret_generation import generate_secret
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.postgresql_variant import POSTGRESQL
from stead.files import variables
from stead.project.agent.backup_and_restore.backups import PASSWORD_FILE, open_data_set
from stead.project.agent.group_state import export_group
from stead.project.agent.secret_store import store_secrets
from stead.project.agent_protocol.operations import ReplaceDatabasePassword, StoreSecrets
from supervisor.base import clock
from supervisor.client.local_supervisor import send
from supervisor.client.sealing import fetch_named_readers, seal_value
from supervisor.model.messages.config import ApplySecret
from supervisor.model.messages.ring import GetRingStatus

# A shorter password was chosen by the user, and may also be a part of unrelated values.
GENERATED_LENGTH_MIN: Final = 32


def replace_database_password(request: ReplaceDatabasePassword) -> None:
    """Change the password in the server, and then in each of the application's secrets."""
    group, server_group = f"{request.service}.default", f"{request.service}-{request.kind}.default"
    server_key, client_key = BACKING_SERVICES[request.kind].password_key, f"{request.kind}.password"
    application, data = export_group(group), open_data_set(request.service)
    # The server is not asked, because it is ahead of the application after an interruption.
    url_password = data.access_file(PASSWORD_FILE) if request.kind == POSTGRESQL else ""
    former = {application.secrets.get(client_key, ""), url_password}
    password = generate_secret()
    values = {client_key: password} if client_key in application.secrets else {}
    for name, value in application.secrets.items():
        for old in former:
            if len(old) >= GENERATED_LENGTH_MIN and old in value:
                values[name] = value.replace(old, password)
    _apply(request, server_group, server_key, password, [send(GetRingStatus()).member])
    store_secrets(StoreSecrets(group=group, values=values, readers=request.readers, by=request.by))
    if url_password:
        data.access_file(PASSWORD_FILE, password)
    for key, name in variables.map_keys_to_secret_names(application.config).items():
        if key == name and name in values:  # This waits until every host uses the values.
            _apply(request, group, key, values[name], request.readers)


def _apply(
    request: ReplaceDatabasePassword, group: str, key: str, value: str, readers: Sequence[str]
) -> None:
    named_readers = fetch_named_readers(send, group, key, readers)
    store = seal_value(key, value, named_readers, by=request.by, at=clock.wall())
    send(
        ApplySecret(
            group=group,
            key=key,
            body=store.body,
            revision=store.revision,
            by=request.by,
            wait_s=request.wait_s,
        )
    )


OPERATIONS = (replace_database_password,)
