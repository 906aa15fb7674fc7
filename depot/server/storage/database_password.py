"""Retrieval of the catalog's database password from AWS Secrets Manager.

AWS is contacted only if the catalog URL has the parameter `?secret=aws-sm:NAME`. The secret must be
a JSON object with a `password` key, which is how Amazon RDS stores it. It is read for the first
connection and again whenever PostgreSQL rejects the password, because RDS rotates it weekly.

All methods block.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
from collections.abc import Callable
from threading import Lock
from typing import Final
from urllib.parse import unquote

import psycopg

from hart.config.secret_reference import AWS_SECRET
from steadlib.clouds.cloud import open_cloud
from steadlib.clouds.registry import Feature
from steadlib.errors import SteadError, UsageError

PREFIX: Final = f"{AWS_SECRET}:"


def split_secret_parameter(url: str) -> tuple[str, str]:
    """Split a catalog URL into a libpq URL and the value of its `secret` parameter.

    The value is an empty string if the parameter is absent.
    """
    # Find a parameter such as `secret=aws-sm:NAME`, together with any `&` that follows it.
    match = re.search(r"(?<=[?&])secret=(?P<value>[^&]*)&?", url)
    if match is None:
        return url, ""
    libpq_url = url.replace(match.group(), "", 1).rstrip("?&")
    return libpq_url, unquote(match["value"])


class DatabasePassword:
    """The cached password shared by all connections to a catalog."""

    def __init__(self, reference: str) -> None:
        if not reference.startswith(PREFIX) or reference == PREFIX:
            raise UsageError(
                "the secret in the catalog's URL",
                "is not an AWS Secrets Manager reference",
                next=f"?secret={PREFIX}NAME",
            )
        self._name = reference.removeprefix(PREFIX)
        self._value = ""
        self._lock = Lock()

    def connect[Connection](
        self, connect: Callable[[dict[str, object]], Connection], options: dict[str, object]
    ) -> Connection:
        """Open a connection, retrying once if the password has been rotated."""
        password = self._value or self._read("")
        try:
            return connect(options | {"password": password})
        except psycopg.OperationalError as error:
            if "authentication failed" not in str(error):
                raise
            new_password = self._read(password)
            if new_password == password:
                raise
        return connect(options | {"password": new_password})

    def _read(self, rejected_password: str) -> str:
        """Fetch and cache the password, and return it.

        `rejected_password` is the password that PostgreSQL rejected, or is empty for the first
        connection. If another thread has already cached a different one, return that without
        contacting AWS.

        Failures raise OperationalError, which callers already handle for PostgreSQL connections.
        """
        with self._lock:
            if self._value != rejected_password:
                return self._value
            name = self._name
            try:
                self._value = str(json.loads(asyncio.run(_fetch_secret(name)))["password"])
            except SteadError as error:
                raise psycopg.OperationalError(
                    f"the password in {PREFIX}{name} cannot be read: {error.cause}"
                ) from error
            except KeyError, TypeError, ValueError:
                raise psycopg.OperationalError(
                    f"{PREFIX}{name} is not a JSON object with a password"
                ) from None
            return self._value


async def _fetch_secret(name: str) -> bytes:
    cloud = open_cloud(Feature.SECRETS, AWS_SECRET, os.environ)
    try:
        return await cloud.read_secret(AWS_SECRET, name)
    finally:
        await cloud.close()
