"""A new database password reaches the server first, and then every secret that contains it."""

from types import SimpleNamespace
from unittest.mock import Mock

from stead.project.agent import database_passwords
from stead.project.agent_protocol.operations import ReplaceDatabasePassword
from supervisor.backups.data_set import DataSet

OLD = "a" * 64


def test_the_url_its_copies_and_the_stored_password_change_together(tmp_path, monkeypatch):
    url = f"postgresql://app:{OLD}@10.0.0.1:5432/app"
    secrets = {"env.DATABASE_URL": url, "env.DSN.v2": f"{url}?a", "env.SECRET_KEY": "b" * 64}
    config = {"env": {"DATABASE_URL": {"secret": "ring:shop.default/env.DATABASE_URL"}}}
    data = DataSet(name="shop", directory=tmp_path, files_service="shop", servers={})
    data.access_file(database_passwords.PASSWORD_FILE, OLD)
    applied = []
    fakes = {
        "export_group": lambda _: SimpleNamespace(config=config, secrets=dict(secrets)),
        "open_data_set": lambda _: data,
        "send": Mock(),
        "store_secrets": lambda request: secrets.update(request.values),
        "_apply": lambda _, group, _key, value, _readers: applied.append((group, value)),
    }
    for name, fake in fakes.items():
        monkeypatch.setattr(database_passwords, name, fake)

    database_passwords.replace_database_password(
        ReplaceDatabasePassword("shop", "postgresql", readers=["h1"], by="ann", wait_s=1)
    )

    new = data.access_file(database_passwords.PASSWORD_FILE)
    new_url = url.replace(OLD, new)
    assert new != OLD
    assert applied == [("shop-postgresql.default", new), ("shop.default", new_url)]
    assert list(secrets.values()) == [new_url, f"{new_url}?a", "b" * 64]
