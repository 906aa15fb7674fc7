"""The SSH destination of a host."""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct

from steadlib.errors import FormatError

# For example, `web1`, `deploy@web1.example.org:2222` or `deploy@[2001:db8::1]`.
LOGIN_PATTERN: Final = re.compile(
    r"(?:(?P<user>\w[\w.@-]*)?@)?(?P<host>\w[\w.-]*|\[[0-9a-fA-F:]+\])(?::(?P<port>\d{1,5}))?"
)
# An IPv6 address without brackets, such as `deploy@2001:db8::1`.
BARE_IPV6: Final = re.compile(
    r"(?P<user_prefix>\w[\w.@-]*@)?(?P<address>(?:[0-9a-fA-F]{0,4}:){2,7}[0-9a-fA-F]{0,4})"
)


class Login(Struct, frozen=True):
    """An SSH destination. An empty `user` or `port` defers to the user's SSH configuration.

    A `config_file` replaces that configuration, and is valid only during this command.
    """

    user: str
    host: str
    port: str
    config_file: str = ""

    @classmethod
    def parse(cls, text: str) -> Login:
        if (match := LOGIN_PATTERN.fullmatch(text)) is None:
            if bare := BARE_IPV6.fullmatch(text):
                user_prefix = bare["user_prefix"] or ""
                raise FormatError(
                    f"host {text[:80]!r}",
                    "is an IPv6 address without brackets",
                    next=f"use {user_prefix}[{bare['address']}]",
                )
            raise FormatError(
                f"host {text[:80]!r}",
                "is not in the format [USER@]HOST[:PORT]",
                next="use a value such as deploy@web1.example.org",
            )
        return cls(match["user"] or "", match["host"], match["port"] or "")

    def __str__(self) -> str:
        port_suffix = f":{self.port}" if self.port else ""
        return f"{self._user_prefix}{self.host}{port_suffix}"

    def to_entry(self) -> str:
        """Return the key in a fleet's hosts. Its @ marks an SSH login, even without a user."""
        return str(self) if self.user else f"@{self}"

    @property
    def _user_prefix(self) -> str:
        return f"{self.user}@" if self.user else ""

    @property
    def label(self) -> str:
        """The host and port without the user, as shown in messages."""
        return str(self).rpartition("@")[2]

    @property
    def ssh_arguments(self) -> list[str]:
        destination = self._user_prefix + self.host.strip("[]")
        config = ["-F", self.config_file] if self.config_file else []
        return [*config, *(["-p", self.port] if self.port else []), destination]

    def direct_here(self, command: str) -> str:
        """Return a suggested `stead` command in a form that runs on this host."""
        if not self.config_file:
            return self.sudo_prefix + command
        if command.startswith("stead --on "):
            return command
        return command.replace("stead ", f"stead --on {self.label} ", 1)

    @property
    def login_advice(self) -> str:
        if self.config_file:
            return "repeat the command; if it fails again, see docs/guides/troubleshooting-aws.md"
        return f"check that you can log in, then retry: ssh {' '.join(self.ssh_arguments)}"

    @property
    def sudo_prefix(self) -> str:
        """The text that makes a suggested command run on this host."""
        return f"ssh {' '.join(self.ssh_arguments)} sudo "
