"""A loopback DNS server for one zone that accepts TSIG-signed updates of TXT records."""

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

from supervisor.certificates.dns_providers import visibility

ZONE = "example.com."
SOA = "ns.example.com. ops.example.com. 1 3600 600 86400 60"
KEY_FILE = 'key "stead" {\n\talgorithm hmac-sha256;\n\tsecret "c2VjcmV0IG9mIHRoZSB0ZXN0cw==";\n};\n'
KEYS = dns.tsigkeyring.from_text({"stead": "c2VjcmV0IG9mIHRoZSB0ZXN0cw=="})


class NameServer:
    """An authoritative DNS server that also acts as a resolver.

    `on_change(name, text)` is called for each change, with an empty text for a deletion. `aliases`
    holds CNAME records. The next `late` TXT queries return nothing, which simulates a lagging
    secondary server.
    """

    def __init__(self, on_change: Callable[[str, str], None]) -> None:
        self.texts: dict[str, str] = {}
        self.aliases: dict[str, str] = {}
        self.late, self.has_ns = 0, False
        self._on_change = on_change

    def put(self, name: str, text: str) -> None:
        """Set a TXT record, or delete it if `text` is empty."""
        if text:
            self.texts[name] = text
        else:
            self.texts.pop(name, None)
        self._on_change(name, text)

    def answer(self, wire: bytes) -> bytes:
        query = dns.message.from_wire(wire, keyring=KEYS)
        response = dns.message.make_response(query)
        if query.opcode() == dns.opcode.UPDATE:
            response.set_rcode(self._update(query))
            return response.to_wire()
        (question,) = query.question
        name = question.name.to_text()
        response.flags |= dns.flags.AA
        if name in self.aliases:
            response.answer.append(dns.rrset.from_text(name, 60, "IN", "CNAME", self.aliases[name]))
        if name == ZONE and question.rdtype == dns.rdatatype.NS and self.has_ns:
            response.answer.append(dns.rrset.from_text(ZONE, 60, "IN", "NS", "127.0.0.1."))
        if name == ZONE and question.rdtype == dns.rdatatype.SOA:
            response.answer.append(dns.rrset.from_text(ZONE, 60, "IN", "SOA", SOA))
        if self.late and question.rdtype == dns.rdatatype.TXT:
            self.late -= 1
        elif name in self.texts and question.rdtype == dns.rdatatype.TXT:
            response.answer.append(
                dns.rrset.from_text(name, 60, "IN", "TXT", f'"{self.texts[name]}"')
            )
        return response.to_wire()

    def _update(self, query: dns.message.Message) -> dns.rcode.Rcode:
        if not query.had_tsig:
            return dns.rcode.REFUSED
        for rrset in query.sections[2]:
            self.put(rrset.name.to_text(), "" if rrset.deleting else rrset[0].to_text().strip('"'))
        return dns.rcode.NOERROR


@contextmanager
def name_server(
    on_change: Callable[[str, str], None] = lambda *_: None,
) -> Iterator[tuple[NameServer, str]]:
    """Run a DNS server and yield it with its address."""
    dns_server = NameServer(on_change)

    class Handler(StreamRequestHandler):
        def handle(self) -> None:
            (size,) = struct.unpack("!H", self.rfile.read(2))
            try:
                answer = dns_server.answer(self.rfile.read(size))
            except dns.exception.DNSException:
                return  # The TSIG key is wrong.
            self.wfile.write(struct.pack("!H", len(answer)) + answer)

    with ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield dns_server, f"127.0.0.1:{server.server_address[1]}"
        server.shutdown()


@contextmanager
def isolated_dns(
    on_change: Callable[[str, str], None] = lambda *_: None,
) -> Iterator[tuple[NameServer, str]]:
    """Run a DNS server and send all of this process's queries to it, so none leaves loopback."""
    with name_server(on_change) as (dns_server, address):
        dns_server.has_ns = True
        resolver = dns.asyncresolver.Resolver(configure=False)
        resolver.port = int(address.partition(":")[2])
        resolver.nameservers = ["127.0.0.1"]
        over_tcp = partial(resolver.resolve, tcp=True)
        with (
            patch.object(dns.asyncresolver, "resolve", over_tcp),
            patch.multiple(visibility, PORT=resolver.port, POLL_S=0.01),
        ):
            yield dns_server, address
