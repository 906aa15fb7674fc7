"""Write, check and delete the nftables table of one root directory.

Only changes run `nft`. The frequent check uses one netlink request instead.
"""

from __future__ import annotations

import os
import shutil
import socket
import struct
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from typing import Final

from hart.root import Root
from steadlib.linux.program import run_program
from supervisor.holder.sock_diag import ATTRIBUTE, DONE, DUMP, ERROR, HEADER, REQUEST, STATUS
from supervisor.model.messages.service_status import IsolationNotice
from supervisor.service.firewall.core.ruleset import Ruleset

NETLINK_NETFILTER: Final = 12
GET_RULE: Final = 10 << 8 | 7  # NFNL_SUBSYS_NFTABLES and NFT_MSG_GETRULE.
INET_FAMILY: Final = struct.pack("BBH", 1, 0, 0)  # struct nfgenmsg with NFPROTO_INET.
RULE_TABLE, RULE_CHAIN = 1, 2  # The attributes NFTA_RULE_TABLE and NFTA_RULE_CHAIN.
TIMEOUT_S: Final = 10.0  # A start waits for `nft`, which normally needs milliseconds.


class Table:
    """The table of a root directory. `state_file` exists as long as the table may exist."""

    def __init__(self, root: Root) -> None:
        digest = blake2b(os.fsencode(root.path.resolve()), digest_size=4).hexdigest()
        self.name = f"stead_{digest}"
        self.state_file: Path = root.sup / "firewall.json"

    def contains(self, chain: str) -> bool:
        """Return whether the table is known to have this chain, with a rule."""
        with suppress(OSError):
            return self._query_rules(chain)
        return False

    def _query_rules(self, chain: str) -> bool:
        body = INET_FAMILY + _pack(RULE_TABLE, self.name) + _pack(RULE_CHAIN, chain)
        header = HEADER.pack(HEADER.size + len(body), GET_RULE, REQUEST | DUMP, 1, 0)
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER) as connection:
            connection.settimeout(TIMEOUT_S)
            connection.send(header + body)
            reply = connection.recv(4096)
        _, kind, *_ = HEADER.unpack_from(reply)
        if kind == ERROR:
            (status,) = STATUS.unpack_from(reply, HEADER.size)
            raise OSError(-status, os.strerror(-status))
        return bool(kind != DONE)

    def find_obstacle(self) -> IsolationNotice | None:
        """Return why this process cannot change the table, if it cannot."""
        if find_nft() is None:
            return NO_NFT
        try:
            self._query_rules("input")
        except PermissionError:
            return report_open_ports(
                "the supervisor lacks CAP_NET_ADMIN", "run the supervisor with that capability"
            )
        except OSError as error:
            return report_open_ports(
                f"the kernel does not offer nftables ({error.strerror})", "modprobe nf_tables"
            )
        return None

    def replace(self, ruleset: Ruleset | None) -> str:
        """Replace the rules in one transaction, or delete the table. Return any error, or ""."""
        # Declaring the table first lets the deletion succeed if there is no table yet.
        script = f"table inet {self.name}\ndelete table inet {self.name}\n"
        if ruleset is not None:
            script += f"table inet {self.name} {{\n{ruleset.text}}}\n"
        result = run_program(
            [find_nft() or "nft", "-f", "-"], stdin=script.encode(), timeout_s=TIMEOUT_S
        )
        if result.ok:
            return ""
        # The first line holds the error, and the others quote the rule.
        reason, _, _ = result.error_output.decode(errors="replace").partition("\n")
        return f"`nft` failed: {reason or result.reason}"

    def remove(self) -> str:
        """Delete the table and the state file. Return an error if any rules remain, or ""."""
        if (error := self.replace(None)) and self.contains("input"):
            return error
        with suppress(OSError):
            self.state_file.unlink()
        return ""


def report_open_ports(problem: str, fix: str) -> IsolationNotice:
    return IsolationNotice(problem, "the service's ports are not closed", fix)


NO_NFT: Final = report_open_ports("`nft` is not installed", "install the package nftables")


def find_nft() -> str | None:
    return shutil.which("nft") or shutil.which("nft", path="/usr/sbin:/sbin")


def _pack(kind: int, text: str) -> bytes:
    value = text.encode() + b"\0"
    return ATTRIBUTE.pack(ATTRIBUTE.size + len(value), kind) + value + bytes(-len(value) % 4)
