"""An in-process fake S3 server with configurable errors. For a real one, see object_store.py."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web

REFUSALS = {  # Error responses of Amazon S3, MinIO and Ceph.
    "away": (503, "ServiceUnavailable", "Reduce your request rate."),
    "broken": (500, "InternalError", "no writable replica"),
    "denied": (403, "InvalidAccessKeyId", "The key does not exist in our records."),
    "other bucket": (404, "NoSuchBucket", "The specified bucket does not exist"),
    "other region": (301, "PermanentRedirect", "Address the bucket by its own endpoint."),
    "wrong region": (
        400,
        "AuthorizationHeaderMalformed",
        "the region 'us-east-1' is wrong; expecting 'eu-west-1'",
    ),
    "read only": (403, "AccessDenied", "Access Denied."),
    "full": (
        507,
        "XMinioStorageFull",
        "Storage backend has reached its minimum free drive threshold.",
    ),
    "quota": (403, "QuotaExceeded", "The quota is used up."),
}


class FakeStore:
    """An in-memory bucket that counts requests by HTTP method.

    Set `refusal` to a key of REFUSALS to make requests fail. If `writes` is true, only writes fail.
    """

    def __init__(self) -> None:
        self.objects = dict[str, bytes]()
        self.request_counts = Counter[str]()
        self.refusal = ""
        self.writes = False
        self.url = ""

    async def handle(self, request: web.Request) -> web.Response:
        self.request_counts[request.method] += 1
        name, body = request.path, await request.read()
        if self.refusal and (request.method in ("PUT", "POST") or not self.writes):
            status, code, message = REFUSALS[self.refusal]
            return _error(status, code, message)
        match request.method:
            case "PUT":
                self.objects[name] = body
                return web.Response(headers={"ETag": '"1"'})
            case "POST":  # S3's bulk deletion.
                keys = re.findall(r"<Key>([^<]+)</Key>", body.decode())
                for key in keys:
                    del self.objects[f"{name.rstrip('/')}/{key}"]
                deleted_xml = "".join(f"<Deleted><Key>{key}</Key></Deleted>" for key in keys)
                return web.Response(
                    text=f"<DeleteResult>{deleted_xml}</DeleteResult>",
                    content_type="application/xml",
                )
        if name not in self.objects:
            return _error(404, "NoSuchKey", "The specified key does not exist.")
        data, byte_range = self.objects[name], request.http_range
        headers = {"ETag": '"1"', "Last-Modified": "Mon, 21 Dec 2026 10:00:00 GMT"}
        if "Range" not in request.headers:
            return web.Response(body=data, headers=headers)
        start, stop, _ = byte_range.indices(len(data))
        headers["Content-Range"] = f"bytes {start}-{stop - 1}/{len(data)}"
        return web.Response(status=206, body=data[start:stop], headers=headers)


def _error(status: int, code: str, message: str) -> web.Response:
    text = (
        '<?xml version="1.0" encoding="UTF-8"?>\n'
        f"<Error><Code>{code}</Code><Message>{message}</Message></Error>"
    )
    return web.Response(status=status, text=text, content_type="application/xml")


@asynccontextmanager
async def fake_store() -> AsyncIterator[FakeStore]:
    """Serve a FakeStore on loopback. Its `url` points to the bucket `hidden-bucket`."""
    store = FakeStore()
    app = web.Application(client_max_size=1 << 30)
    app.router.add_route("*", "/{name:.*}", store.handle)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    try:
        site = web.TCPSite(runner, "127.0.0.1", 0)
        await site.start()
        port = runner.addresses[0][1]
        store.url = f"s3://hidden-bucket/depot?endpoint=http://127.0.0.1:{port}"
        yield store
    finally:
        await runner.cleanup()
