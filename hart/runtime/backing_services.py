"""Describe the backing services, such as databases, that applications can bind to.

The name of a backing service is also the name of its package and of the bind. Each application gets
its own instance, with separate data and a separate password, unless the operator binds it to
another one.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct


class BackingService(Struct, frozen=True, kw_only=True):
    """The information needed to configure a backing service and bind to it.

    `password_key` is the dotted key of the password in the service's configuration. `account` is
    the user that the password belongs to, and also the name of that user's database. Each is empty
    if the service has no passwords or no accounts. An application receives the password and the
    account in a table named after the bind.

    `listen_key` is the configuration key of the listening address, and `all_interfaces_value` is
    the value that selects all addresses.
    """

    name: str
    title: str
    port: int
    password_key: str = ""
    account: str = ""
    listen_key: str = "listen"
    all_interfaces_value: str = "*"


BACKING_SERVICES: Final = {
    service.name: service
    for service in (
        BackingService(
            name="postgresql",
            title="PostgreSQL",
            port=5432,
            password_key="accounts.app.password",  # noqa: S106
            account="app",
        ),
        BackingService(
            name="mariadb",
            title="MariaDB",
            port=3306,
            password_key="accounts.app.password",  # noqa: S106
            account="app",
        ),
        BackingService(
            name="redis",
            title="Redis",
            port=6379,
            password_key="password",  # noqa: S106
            listen_key="bind",
            all_interfaces_value="0.0.0.0",  # noqa: S104
        ),
        BackingService(name="memcached", title="Memcached", port=11211),
    )
}
