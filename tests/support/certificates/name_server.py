"""A name server for one zone that takes dynamic updates with a key, on loopback. Records are texts
only.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Thread
from unittest.mock import patch

import dns.asyncresolver
import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.opcode
import dns.rcode
import dns.rdataclass
import dns.rdatatype
import dns.rrset
import dns.tsigkeyring

from supervisor.cluster.certificates.dns_providers import visibility

ZONE = "example.com."
SOA = "ns.example.com. ops.example.com. 1 3600 600 86400 60"
KEY_FILE = 'key "stead" {\n\talgorithm hmac-sha256;\n\tsecret "c2VjcmV0IG9mIHRoZSB0ZXN0cw==";\n};\n'
KEYS = dns.tsigkeyring.from_text({"stead": "c2VjcmV0IG9mIHRoZSB0ZXN0cw=="})


class NameServer:
    """`changed(name, text)` hears of each record, and of its end with an empty text. It is also a
    resolver that names itself as the zone's server. `late`: so many questions for a text find none,
    as on a secondary server; `aliases`: CNAME records.
    """

    def __init__(self, changed: Callable[[str, str], None]) -> None:
        self.texts: dict[str, str] = {}
        self.aliases: dict[str, str] = {}
        self.late, self.has_ns = 0, False
        self._changed = changed

    def put(self, name: str, text: str) -> None:
        """An empty text deletes the record."""
        if text:
            self.texts[name] = text
        else:
            self.texts.pop(name, None)
        self._changed(name, text)

    def answer(self, wire: bytes) -> bytes:
        query = dns.message.from_wire(wire, keyring=KEYS)
        answer = dns.message.make_response(query)
        if query.opcode() == dns.opcode.UPDATE:
            answer.set_rcode(self._update(query))
            return answer.to_wire()
        (asked,) = query.question
        name = asked.name.to_text()
        answer.flags |= dns.flags.AA
        if name in self.aliases:
            answer.answer.append(dns.rrset.from_text(name, 60, "IN", "CNAME", self.aliases[name]))
        if name == ZONE and asked.rdtype == dns.rdatatype.NS and self.has_ns:
            answer.answer.append(dns.rrset.from_text(ZONE, 60, "IN", "NS", "127.0.0.1."))
        if name == ZONE and asked.rdtype == dns.rdatatype.SOA:
            answer.answer.append(dns.rrset.from_text(ZONE, 60, "IN", "SOA", SOA))
        if self.late and asked.rdtype == dns.rdatatype.TXT:
            self.late -= 1
        elif name in self.texts and asked.rdtype == dns.rdatatype.TXT:
            answer.answer.append(
                dns.rrset.from_text(name, 60, "IN", "TXT", f'"{self.texts[name]}"')
            )
        return answer.to_wire()

    def _update(self, query: dns.message.Message) -> dns.rcode.Rcode:
        if not query.had_tsig:
            return dns.rcode.REFUSED
        for each in query.sections[2]:
            self.put(each.name.to_text(), "" if each.deleting else each[0].to_text().strip('"'))
        return dns.rcode.NOERROR


@contextmanager
def name_server(
    changed: Callable[[str, str], None] = lambda *_: None,
) -> Iterator[tuple[NameServer, str]]:
    """With its address."""
    found = NameServer(changed)

    class Handler(StreamRequestHandler):
        def handle(self) -> None:
            (size,) = struct.unpack("!H", self.rfile.read(2))
            try:
                answer = found.answer(self.rfile.read(size))
            except dns.exception.DNSException:
                return  # a wrong key
            self.wfile.write(struct.pack("!H", len(answer)) + answer)

    with ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield found, f"127.0.0.1:{server.server_address[1]}"
        server.shutdown()


@contextmanager
def only_name_server(
    changed: Callable[[str, str], None] = lambda *_: None,
) -> Iterator[tuple[NameServer, str]]:
    """The same as the resolver of this process, and in place of port 53: no question leaves
    loopback.
    """
    with name_server(changed) as (found, address):
        found.has_ns = True
        resolver = dns.asyncresolver.Resolver(configure=False)
        resolver.port = int(address.partition(":")[2])
        resolver.nameservers = ["127.0.0.1"]
        over_tcp = partial(resolver.resolve, tcp=True)
        with (
            patch.object(dns.asyncresolver, "resolve", over_tcp),
            patch.multiple(visibility, PORT=resolver.port, POLL_S=0.01),
        ):
            yield found, address
