"""Give DATABASE_URL to an application whose plan does not name a database.

Every release accepts the bind `database_url`, which names a PostgreSQL server. The configuration
stores only the password as `env.DATABASE_URL`, and each host completes it with the server's present
address. A value that is a URL already stays as it is.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import quote

from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.postgresql_variant import POSTGRESQL

URL_BIND: Final = "database_url"
URL_PATH: Final = ("env", "DATABASE_URL")
SSL_MODE_PATH: Final = ("env", "PGSSLMODE")
URL_ACCOUNT: Final = BACKING_SERVICES[POSTGRESQL].account  # The user, and its database.


def get_server_kind(bind_name: str) -> str:
    """Return the kind of server, such as `redis`, that a bind of this name stands for."""
    return POSTGRESQL if bind_name == URL_BIND else bind_name


def is_password(value: str) -> bool:
    return bool(value) and "://" not in value


def is_generated_url(url: str) -> bool:
    """Return whether Stead 0.5.0 has made a URL, which it stored with the server's address."""
    pattern = rf"postgresql://{URL_ACCOUNT}:[0-9a-f]{{64}}@[^/]+/{URL_ACCOUNT}"
    return re.fullmatch(pattern, url) is not None


def format_url(password: str, ip: str, port: object) -> str:
    host = f"[{ip}]" if ":" in ip else ip
    return f"postgresql://{URL_ACCOUNT}:{quote(password, safe='')}@{host}:{port}/{URL_ACCOUNT}"
