"""Raw HTTP requests that a depot must reject, each paired with the expected status code.

The status CLOSED means that the server closes the connection without responding. The depot must
contain acme/web/1.0/20260102030405, and tests replace `TOKEN` with the owner's token.
"""

from __future__ import annotations

from typing import Final

CLOSED: Final = 0
WEB: Final = b"/v1/depot/pkgs/acme/web/1.0/20260102030405"
UPLOAD: Final = WEB.replace(b"web", b"new") + b"?target=x86_64-linux&checksum=" + b"0" * 64
ORIGINS: Final = b"/v1/depot/origins"
SURROGATE: Final = rb"\ud800"  # A lone surrogate is valid in JSON but not in UTF-8.
OVERSIZED_LENGTH: Final = 20_000


def build_get(target: bytes, *headers: bytes) -> bytes:
    return b"\r\n".join((b"GET " + target + b" HTTP/1.1", b"Host: x", *headers, b"", b""))


def build_request(method: bytes, target: bytes, body: bytes, *headers: bytes) -> bytes:
    """Build an authenticated request, adding Content-Length unless a framing header is given."""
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


def build_chunked_post(body: bytes) -> bytes:
    return build_request(b"POST", ORIGINS, body, b"Transfer-Encoding: chunked")


def build_post_with_length(length: bytes, body: bytes = b"{}") -> bytes:
    return build_request(b"POST", ORIGINS, body, b"Content-Length: " + length)


REQUEST_LINES: Final = {
    "a TLS handshake": (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + b"\x00" * 100, 400),
    "HTTP/0.9": (b"GET /v1/status\r\n\r\n", 400),
    "HTTP/2": (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 400),
    "HTTP/3.7": (b"GET /v1/status HTTP/3.7\r\nHost: x\r\n\r\n", 400),
    "line feeds alone": (b"GET /v1/status HTTP/1.1\nHost: x\n\n", 400),
    "a method in lower case": (b"get /v1/status HTTP/1.1\r\nHost: x\r\n\r\n", 400),
    "TRACE": (b"TRACE /v1/status HTTP/1.1\r\nHost: x\r\n\r\n", 405),
    "CONNECT": (b"CONNECT other:443 HTTP/1.1\r\nHost: x\r\n\r\n", 404),
    "no path": (b"GET  HTTP/1.1\r\nHost: x\r\n\r\n", 400),
    "a path without its slash": (build_get(b"v1/status"), 400),
    "an oversized path": (build_get(b"/v1/" + b"a" * OVERSIZED_LENGTH), 400),
    "a port out of range": (build_get(b"http://x:99999999/v1/status"), 400),
    "an unterminated IPv6 address": (build_get(b"http://[::1/v1/status"), 400),
}
PATHS: Final = {
    "a NUL": (build_get(b"/v1/sta\x00tus"), 400),
    "an encoded NUL": (build_get(b"/v1/depot/pkgs/acme/%00/latest"), 404),
    "bytes that are not UTF-8": (build_get(b"/v1/depot/pkgs/\xff/web/latest"), 400),
    "encoded bytes that are not UTF-8": (build_get(b"/v1/depot/pkgs/%ff/web/latest"), 404),
    "a search that is not UTF-8": (build_get(b"/v1/depot/pkgs/search/%ff"), 422),
    "a search for a lone surrogate": (build_get(b"/v1/depot/pkgs/search/%ed%a0%80"), 422),
    "a percent sign alone": (build_get(b"/v1/depot/pkgs/%zz/%/latest"), 404),
    "encoded slashes": (
        build_get(b"/v1/depot/pkgs/..%2f..%2fblobs/x/1/20260101000000/download"),
        404,
    ),
    "encoded dots": (build_get(b"/v1/depot/pkgs/%2e%2e/%2e%2e/latest"), 404),
    "path traversal to the root": (build_get(b"/v1/../../../etc/passwd"), 404),
    "path traversal to the catalog": (build_get(WEB + b"/../../../../../../depot.sqlite"), 404),
    "path traversal to a lock": (build_get(ORIGINS + b"/acme/keys/..%2f..%2fLOCK"), 404),
    "two slashes": (build_get(b"//v1/status"), 404),
}
QUERIES: Final = {
    "a page that is not a number": (build_get(b"/v1/depot/pkgs/acme?range=one"), 400),
    "a page that overflows": (build_get(b"/v1/depot/pkgs/acme?range=" + b"9" * 400), 400),
    "neither true nor false": (build_get(b"/v1/depot/pkgs/acme?distinct=maybe"), 400),
    "an unknown target": (build_get(WEB + b"?target=%00%ff"), 422),
    "an unknown checksum": (build_get(WEB + b"?checksum=%ed%a0%80"), 404),
    "an oversized wait": (
        build_get(b"/v1/depot/channels/acme/unstable/pkgs/web/latest?wait=1e999"),
        400,
    ),
    "an invalid date": (build_get(b"/v1/depot/events?from_date=2026-13-45&to_date=%ff"), 400),
    "a range past the end": (
        build_get(WEB + b"/download", b"Range: bytes=99999999999999999-"),
        416,
    ),
}
HEADERS: Final = {
    "no host": (b"GET /v1/status HTTP/1.1\r\n\r\n", 400),
    "two hosts": (build_get(b"/v1/status", b"Host: y"), 400),
    "a folded header": (build_get(b"/v1/status", b"X: a\r\n b"), 400),
    "a NUL in a header": (build_get(b"/v1/status", b"X: a\x00b"), 400),
    "a space before the colon": (build_get(b"/v1/status", b"X : a"), 400),
    "an oversized header": (build_get(b"/v1/status", b"X: " + b"a" * OVERSIZED_LENGTH), 400),
    "an oversized header of a usual request": (
        build_get(WEB, b"Accept: " + b"a" * OVERSIZED_LENGTH),
        400,
    ),
    "a thousand headers": (build_get(b"/v1/status", *[b"X: a"] * 1000), 400),
    "a token with invalid bytes": (
        build_get(b"/v1/status", b"Authorization: Bearer \xff\xfe"),
        401,
    ),
    "a cookie with invalid bytes": (
        build_get(b"/sign-in/nowhere", b'Cookie: stead=\xff; =; ;;; a="x'),
        404,
    ),
    "an unknown expectation": (build_request(b"POST", ORIGINS, b"{}", b"Expect: a-miracle"), 417),
    "a compressed body": (build_request(b"POST", ORIGINS, b"{}", b"Content-Encoding: gzip"), 415),
}
LENGTHS: Final = {
    "two lengths": (
        build_request(b"POST", ORIGINS, b"hello!", b"Content-Length: 5", b"Content-Length: 6"),
        400,
    ),
    "a length and chunks": (
        build_request(
            b"POST", ORIGINS, b"0\r\n\r\n", b"Content-Length: 5", b"Transfer-Encoding: chunked"
        ),
        400,
    ),
    "a negative length": (build_post_with_length(b"-5"), 400),
    "a length in hexadecimal": (build_post_with_length(b"0x2"), 400),
    "a length that overflows": (build_post_with_length(b"9" * 30), 400),
    "a length that is too short": (build_post_with_length(b"1"), 400),
    "an upload of eight exabytes": (
        build_request(b"POST", UPLOAD, b"x", b"Content-Length: 9223372036854775807"),
        413,
    ),
    "an unknown encoding": (
        build_request(b"POST", ORIGINS, b"{}", b"Transfer-Encoding: xchunked"),
        400,
    ),
    "a chunk without a size": (build_chunked_post(b"zz\r\n{}\r\n0\r\n\r\n"), 400),
    "a chunk that overflows": (build_chunked_post(b"f" * 18 + b"\r\n{}"), 400),
    "a chunk that is too long": (build_chunked_post(b"2\r\n{}xx0\r\n\r\n"), 400),
    "a chunk of negative size": (build_chunked_post(b"-2\r\n{}\r\n0\r\n\r\n"), 400),
    "an oversized trailer": (
        build_chunked_post(b"2\r\n{}\r\n0\r\nX: " + b"a" * OVERSIZED_LENGTH + b"\r\n\r\n"),
        400,
    ),
}
BODIES: Final = {
    "invalid JSON": (build_request(b"POST", ORIGINS, b"{"), 400),
    "JSON that is not an object": (build_request(b"POST", ORIGINS, b"NaN"), 400),
    "deeply nested JSON": (build_request(b"POST", ORIGINS, b"[" * 60_000), 400),
    "JSON with a number of 60,000 digits": (
        build_request(b"POST", ORIGINS, b'{"name":' + b"9" * 60_000 + b"}"),
        400,
    ),
    "JSON that is too long": (
        build_request(b"POST", ORIGINS, b'{"name":"' + b"a" * 70_000 + b'"}'),
        413,
    ),
    "a lone surrogate in a name": (
        build_request(b"POST", ORIGINS, b'{"name":"' + SURROGATE + b'"}'),
        400,
    ),
    "a lone surrogate in an account": (
        build_request(b"POST", b"/v1/sign-in", b'{"account":"' + SURROGATE + b'","password":"x"}'),
        400,
    ),
    "a lone surrogate in a key of a table": (
        build_request(b"PUT", ORIGINS + b"/acme/integrations/a/b", b'{"' + SURROGATE + b'":1}'),
        400,
    ),
    "a form without its parts": (
        build_request(
            b"POST",
            ORIGINS + b"/acme/secret_keys/20260102030405",
            b"--x\r\ngarbage",
            b"Content-Type: multipart/form-data; boundary=x",
        ),
        422,
    ),
    "a form from another site": (
        build_request(b"POST", b"/sign-in", b"account=%ff&password=%00&x", b"Origin: http://other"),
        403,
    ),
    "a key that is too long": (
        build_request(b"POST", ORIGINS + b"/acme/keys/20260102030406", b"x" * 70_000),
        413,
    ),
    "invalid attestations": (build_request(b"POST", WEB + b"/evidence", b"\xff" * 100), 422),
    "an invalid package": (build_request(b"POST", UPLOAD, b"x" * 100), 422),
    "an empty package": (build_request(b"POST", UPLOAD, b""), 422),
}
TRUNCATED: Final = {  # The client half-closes the connection after sending these bytes.
    "no request": (b"", CLOSED),
    "half a request line": (b"GET /v1/sta", CLOSED),
    "half a header": (build_get(b"/v1/status")[:-6], CLOSED),
    "half a JSON body": (build_post_with_length(b"100"), CLOSED),
    "half an upload": (
        build_request(b"POST", UPLOAD, b"x" * 50_000, b"Content-Length: 1000000"),
        CLOSED,
    ),
    "half a chunk of an upload": (
        build_request(b"POST", UPLOAD, b"ffff\r\n" + b"x" * 100, b"Transfer-Encoding: chunked"),
        CLOSED,
    ),
    "an upload without its last chunk": (
        build_request(b"POST", UPLOAD, b"2\r\nxx\r\n", b"Transfer-Encoding: chunked"),
        CLOSED,
    ),
}
# After these bytes, the client sends one byte at a time, or nothing if the name ends in "silence".
SLOW: Final = {
    "silence": (b"", CLOSED),
    "half a request line, then silence": (b"GET /v1/sta", CLOSED),
    "a slow header": (b"GET /v1/status HTTP/1.1\r\nHost: x\r\nX: ", CLOSED),
    "a slow JSON body": (build_post_with_length(b"60000", b""), 408),
    "half a JSON body, then silence": (build_post_with_length(b"60000"), 408),
    "a slow upload": (build_request(b"POST", UPLOAD, b"", b"Content-Length: 1000000"), 408),
    "half an upload, then silence": (
        build_request(b"POST", UPLOAD, b"x" * 50_000, b"Content-Length: 1000000"),
        408,
    ),
    "a slow chunk": (
        build_request(b"POST", UPLOAD, b"ffff\r\n", b"Transfer-Encoding: chunked"),
        408,
    ),
    "a slow body that was refused": (
        build_request(b"POST", UPLOAD.replace(b"acme", b"other"), b"", b"Content-Length: 1000000"),
        404,
    ),  # no such origin
}
MALFORMED: Final = REQUEST_LINES | PATHS | QUERIES | HEADERS | LENGTHS | BODIES
