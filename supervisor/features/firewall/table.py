"""Write, check and delete the nftables table of one root directory.

Only changes run `nft`. The frequent check uses one netlink request instead.
"""

from __future__ import annotations

import os
import shutil
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from typing import Final

from hart.root import Root
from steadlib.linux.program import run_program
from supervisor.features.firewall.core.ruleset import Ruleset
from supervisor.holder.sock_diag import ATTRIBUTE, DONE, DUMP, ERROR, HEADER, REQUEST, STATUS
from supervisor.model.messages.service_status import IsolationNotice
from supervisor.service.protection import OPEN_PORTS

NETLINK_NETFILTER: Final = 12
GET_RULE: Final = 10 << 8 | 7  # NFNL_SUBSYS_NFTABLES and NFT_MSG_GETRULE.
INET_FAMILY: Final = struct.pack("BBH", 1, 0, 0)  # struct nfgenmsg with NFPROTO_INET.
RULE_TABLE, RULE_CHAIN = 1, 2  # The attributes NFTA_RULE_TABLE and NFTA_RULE_CHAIN.
GET_ELEMENTS: Final = 10 << 8 | 13  # NFT_MSG_GETSETELEM.
SET_TABLE, SET_NAME = 1, 2  # NFTA_SET_ELEM_LIST_TABLE and NFTA_SET_ELEM_LIST_SET.
# NFTA_SET_ELEM_LIST_ELEMENTS, NFTA_LIST_ELEM, NFTA_SET_ELEM_KEY and NFTA_DATA_VALUE.
KEY_PATH: Final = (3, 1, 1, 1)
ATTRIBUTE_TYPE_MASK: Final = 0x3FFF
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
        return bool(_query(GET_RULE, _pack(RULE_TABLE, self.name) + _pack(RULE_CHAIN, chain)))

    def list_keys(self, set_name: str) -> list[bytes]:
        """Return the keys of a small set, or none if the set cannot be read."""
        try:
            values = [_query(GET_ELEMENTS, _pack(SET_TABLE, self.name) + _pack(SET_NAME, set_name))]
        except OSError:
            return []
        for kind in KEY_PATH:
            values = [nested for value in values for nested in _unpack(value, kind)]
        return values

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
    return IsolationNotice(problem, OPEN_PORTS, fix)


NO_NFT: Final = report_open_ports("`nft` is not installed", "install the package nftables")


def find_nft() -> str | None:
    return shutil.which("nft") or shutil.which("nft", path="/usr/sbin:/sbin")


def _query(request: int, attributes: bytes) -> bytes:
    """Return the attributes of the first message of a dump, which are empty if there is none."""
    body = INET_FAMILY + attributes
    header = HEADER.pack(HEADER.size + len(body), request, REQUEST | DUMP, 1, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER) as connection:
        connection.settimeout(TIMEOUT_S)
        connection.send(header + body)
        reply = connection.recv(32768)
    length, kind, *_ = HEADER.unpack_from(reply)
    if kind == ERROR:
        (status,) = STATUS.unpack_from(reply, HEADER.size)
        raise OSError(-status, os.strerror(-status))
    return b"" if kind == DONE else reply[HEADER.size + len(INET_FAMILY) : length]


def _unpack(attributes: bytes, wanted_kind: int) -> Iterator[bytes]:
    while len(attributes) >= ATTRIBUTE.size:
        length, kind = ATTRIBUTE.unpack_from(attributes)
        if kind & ATTRIBUTE_TYPE_MASK == wanted_kind:
            yield attributes[ATTRIBUTE.size : length]
        attributes = attributes[max(length + -length % 4, ATTRIBUTE.size) :]


def _pack(kind: int, text: str) -> bytes:
    value = text.encode() + b"\0"
    return ATTRIBUTE.pack(ATTRIBUTE.size + len(value), kind) + value + bytes(-len(value) % 4)
