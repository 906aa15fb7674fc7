"""Requests that a depot refuses, as bytes, each with the status of its answer; CLOSED: the
connection ends without one.

They are for a depot with the package acme/web/1.0/20260102030405. `TOKEN` is its owner's.
"""

from __future__ import annotations

from typing import Final

CLOSED: Final = 0
WEB: Final = b"/v1/depot/pkgs/acme/web/1.0/20260102030405"
UPLOAD: Final = WEB.replace(b"web", b"new") + b"?target=x86_64-linux&checksum=" + b"0" * 64
ORIGINS: Final = b"/v1/depot/origins"
SURROGATE: Final = rb"\ud800"  # half a character: JSON can have it, UTF-8 cannot
MANY: Final = 20_000


def get(target: bytes, *headers: bytes) -> bytes:
    return b"\r\n".join((b"GET " + target + b" HTTP/1.1", b"Host: x", *headers, b"", b""))


def send(method: bytes, target: bytes, body: bytes, *headers: bytes) -> bytes:
    """With the owner's token; the length is that of the body unless a header says how long it
    is.
    """
    if not any(header.startswith((b"Content-Length", b"Transfer-Encoding")) for header in headers):
        headers = (*headers, b"Content-Length: %d" % len(body))
    return b"\r\n".join(
        (
            method + b" " + target + b" HTTP/1.1",
            b"Host: x",
            b"Authorization: Bearer TOKEN",
            *headers,
            b"",
            body,
        )
    )


def chunked(body: bytes) -> bytes:
    return send(b"POST", ORIGINS, body, b"Transfer-Encoding: chunked")


def sized(length: bytes, body: bytes = b"{}") -> bytes:
    return send(b"POST", ORIGINS, body, b"Content-Length: " + length)


REQUEST_LINES: Final = {
    "no HTTP": (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + b"\x00" * 100, 400),
    "HTTP/0.9": (b"GET /v1/status\r\n\r\n", 400),
    "HTTP/2": (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 400),
    "HTTP/3.7": (b"GET /v1/status HTTP/3.7\r\nHost: x\r\n\r\n", 400),
    "line feeds alone": (b"GET /v1/status HTTP/1.1\nHost: x\n\n", 400),
    "a method in lower case": (b"get /v1/status HTTP/1.1\r\nHost: x\r\n\r\n", 400),
    "TRACE": (b"TRACE /v1/status HTTP/1.1\r\nHost: x\r\n\r\n", 405),
    "CONNECT": (b"CONNECT other:443 HTTP/1.1\r\nHost: x\r\n\r\n", 404),
    "no path": (b"GET  HTTP/1.1\r\nHost: x\r\n\r\n", 400),
    "a path without its slash": (get(b"v1/status"), 400),
    "an endless path": (get(b"/v1/" + b"a" * MANY), 400),
    "a port beyond all ports": (get(b"http://x:99999999/v1/status"), 400),
    "an address without its end": (get(b"http://[::1/v1/status"), 400),
}
PATHS: Final = {
    "a NUL": (get(b"/v1/sta\x00tus"), 400),
    "an encoded NUL": (get(b"/v1/depot/pkgs/acme/%00/latest"), 404),
    "bytes that are no UTF-8": (get(b"/v1/depot/pkgs/\xff/web/latest"), 400),
    "encoded bytes that are no UTF-8": (get(b"/v1/depot/pkgs/%ff/web/latest"), 404),
    "a search that is no UTF-8": (get(b"/v1/depot/pkgs/search/%ff"), 422),
    "a search for half a character": (get(b"/v1/depot/pkgs/search/%ed%a0%80"), 422),
    "a percent sign alone": (get(b"/v1/depot/pkgs/%zz/%/latest"), 404),
    "encoded slashes": (get(b"/v1/depot/pkgs/..%2f..%2fblobs/x/1/20260101000000/download"), 404),
    "encoded dots": (get(b"/v1/depot/pkgs/%2e%2e/%2e%2e/latest"), 404),
    "the way to the root": (get(b"/v1/../../../etc/passwd"), 404),
    "the way to the catalog": (get(WEB + b"/../../../../../../depot.sqlite"), 404),
    "the way to a lock": (get(ORIGINS + b"/acme/keys/..%2f..%2fLOCK"), 404),
    "two slashes": (get(b"//v1/status"), 404),
}
QUERIES: Final = {
    "a page that is no number": (get(b"/v1/depot/pkgs/acme?range=one"), 400),
    "a page beyond all numbers": (get(b"/v1/depot/pkgs/acme?range=" + b"9" * 400), 400),
    "neither true nor false": (get(b"/v1/depot/pkgs/acme?distinct=maybe"), 400),
    "an unknown target": (get(WEB + b"?target=%00%ff"), 422),
    "an unknown checksum": (get(WEB + b"?checksum=%ed%a0%80"), 404),
    "an endless wait": (get(b"/v1/depot/channels/acme/unstable/pkgs/web/latest?wait=1e999"), 400),
    "no day": (get(b"/v1/depot/events?from_date=2026-13-45&to_date=%ff"), 400),
    "a range behind the end": (get(WEB + b"/download", b"Range: bytes=99999999999999999-"), 416),
}
HEADERS: Final = {
    "no host": (b"GET /v1/status HTTP/1.1\r\n\r\n", 400),
    "two hosts": (get(b"/v1/status", b"Host: y"), 400),
    "a folded header": (get(b"/v1/status", b"X: a\r\n b"), 400),
    "a NUL in a header": (get(b"/v1/status", b"X: a\x00b"), 400),
    "a space before the colon": (get(b"/v1/status", b"X : a"), 400),
    "an endless header": (get(b"/v1/status", b"X: " + b"a" * MANY), 400),
    "an endless header of a usual request": (get(WEB, b"Accept: " + b"a" * MANY), 400),
    "a thousand headers": (get(b"/v1/status", *[b"X: a"] * 1000), 400),
    "a token of any bytes": (get(b"/v1/status", b"Authorization: Bearer \xff\xfe"), 401),
    "a cookie of any bytes": (get(b"/sign-in/nowhere", b'Cookie: stead=\xff; =; ;;; a="x'), 404),
    "an unknown expectation": (send(b"POST", ORIGINS, b"{}", b"Expect: a-miracle"), 417),
    "a compressed body": (send(b"POST", ORIGINS, b"{}", b"Content-Encoding: gzip"), 415),
}
LENGTHS: Final = {
    "two lengths": (
        send(b"POST", ORIGINS, b"hello!", b"Content-Length: 5", b"Content-Length: 6"),
        400,
    ),
    "a length and chunks": (
        send(b"POST", ORIGINS, b"0\r\n\r\n", b"Content-Length: 5", b"Transfer-Encoding: chunked"),
        400,
    ),
    "a negative length": (sized(b"-5"), 400),
    "a length in hexadecimal": (sized(b"0x2"), 400),
    "a length beyond all numbers": (sized(b"9" * 30), 400),
    "a length that is too short": (sized(b"1"), 400),
    "an upload of eight exabytes": (
        send(b"POST", UPLOAD, b"x", b"Content-Length: 9223372036854775807"),
        413,
    ),
    "an unknown encoding": (send(b"POST", ORIGINS, b"{}", b"Transfer-Encoding: xchunked"), 400),
    "a chunk without a size": (chunked(b"zz\r\n{}\r\n0\r\n\r\n"), 400),
    "a chunk beyond all numbers": (chunked(b"f" * 18 + b"\r\n{}"), 400),
    "a chunk that is too long": (chunked(b"2\r\n{}xx0\r\n\r\n"), 400),
    "a chunk of negative size": (chunked(b"-2\r\n{}\r\n0\r\n\r\n"), 400),
    "an endless trailer": (chunked(b"2\r\n{}\r\n0\r\nX: " + b"a" * MANY + b"\r\n\r\n"), 400),
}
BODIES: Final = {
    "no JSON": (send(b"POST", ORIGINS, b"{"), 400),
    "JSON that is no object": (send(b"POST", ORIGINS, b"NaN"), 400),
    "JSON without an end to its depth": (send(b"POST", ORIGINS, b"[" * 60_000), 400),
    "JSON with a number of 60,000 digits": (
        send(b"POST", ORIGINS, b'{"name":' + b"9" * 60_000 + b"}"),
        400,
    ),
    "JSON that is too long": (send(b"POST", ORIGINS, b'{"name":"' + b"a" * 70_000 + b'"}'), 413),
    "half a character in a name": (send(b"POST", ORIGINS, b'{"name":"' + SURROGATE + b'"}'), 400),
    "half a character in an account": (
        send(b"POST", b"/v1/sign-in", b'{"account":"' + SURROGATE + b'","password":"x"}'),
        400,
    ),
    "half a character in a key of a table": (
        send(b"PUT", ORIGINS + b"/acme/integrations/a/b", b'{"' + SURROGATE + b'":1}'),
        400,
    ),
    "a form without its parts": (
        send(
            b"POST",
            ORIGINS + b"/acme/secret_keys/20260102030405",
            b"--x\r\ngarbage",
            b"Content-Type: multipart/form-data; boundary=x",
        ),
        422,
    ),
    "a form from another site": (
        send(b"POST", b"/sign-in", b"account=%ff&password=%00&x", b"Origin: http://other"),
        403,
    ),
    "a key that is too long": (
        send(b"POST", ORIGINS + b"/acme/keys/20260102030406", b"x" * 70_000),
        413,
    ),
    "evidence of nothing": (send(b"POST", WEB + b"/evidence", b"\xff" * 100), 422),
    "a package that is none": (send(b"POST", UPLOAD, b"x" * 100), 422),
    "an empty package": (send(b"POST", UPLOAD, b""), 422),
}
CUT_OFF: Final = {  # the client ends its side after these bytes
    "no request": (b"", CLOSED),
    "half a request line": (b"GET /v1/sta", CLOSED),
    "half a header": (get(b"/v1/status")[:-6], CLOSED),
    "half a JSON body": (sized(b"100"), CLOSED),
    "half an upload": (send(b"POST", UPLOAD, b"x" * 50_000, b"Content-Length: 1000000"), CLOSED),
    "half a chunk of an upload": (
        send(b"POST", UPLOAD, b"ffff\r\n" + b"x" * 100, b"Transfer-Encoding: chunked"),
        CLOSED,
    ),
    "an upload without its last chunk": (
        send(b"POST", UPLOAD, b"2\r\nxx\r\n", b"Transfer-Encoding: chunked"),
        CLOSED,
    ),
}
# after these bytes one more follows now and then, or none if the name ends with "silence"
SLOW: Final = {
    "silence": (b"", CLOSED),
    "half a request line, then silence": (b"GET /v1/sta", CLOSED),
    "a slow header": (b"GET /v1/status HTTP/1.1\r\nHost: x\r\nX: ", CLOSED),
    "a slow JSON body": (sized(b"60000", b""), 408),
    "half a JSON body, then silence": (sized(b"60000"), 408),
    "a slow upload": (send(b"POST", UPLOAD, b"", b"Content-Length: 1000000"), 408),
    "half an upload, then silence": (
        send(b"POST", UPLOAD, b"x" * 50_000, b"Content-Length: 1000000"),
        408,
    ),
    "a slow chunk": (send(b"POST", UPLOAD, b"ffff\r\n", b"Transfer-Encoding: chunked"), 408),
    "a slow body that was refused": (
        send(b"POST", UPLOAD.replace(b"acme", b"other"), b"", b"Content-Length: 1000000"),
        404,
    ),  # no such origin
}
WHOLE: Final = REQUEST_LINES | PATHS | QUERIES | HEADERS | LENGTHS | BODIES
