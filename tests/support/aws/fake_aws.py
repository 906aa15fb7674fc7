"""Fake AWS endpoints on loopback.

A proxy in front of moto, the AWS emulator, lets tests count and intercept API calls.
`MetadataService` fakes the EC2 instance metadata service.
"""

from __future__ import annotations

import http.client
import json
import os
import re
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlencode

from stead.aws.template.options import LAUNCH_HOOK
from tests.support.ports import free_port
from tests.support.waiting import until

HttpResponse = tuple[int, dict[str, str], bytes]
ACCOUNT = "123456789012"  # moto's
# This replaces moto's catalog of over 1,000 machine images, which it rebuilds at every reset.
MOTO_IMAGES = Path(__file__).with_name("moto_images.json")


@dataclass(frozen=True)
class Call:
    """A signed AWS API request.

    `action` is the operation, such as `DescribeInstances`. For REST APIs it is the method and path,
    such as `GET /2013-04-01/hostedzone`.
    """

    service: str
    region: str
    action: str
    parameters: dict[str, str]
    headers: dict[str, str]
    body: bytes
    path: str = "/"  # With the query string.


def parse_call(method: str, path: str, headers: dict[str, str], body: bytes) -> Call:
    scope = re.search(r"Credential=[^/]+/\d+/([^/]+)/([^/]+)/", headers.get("authorization", ""))
    region, service = scope.groups() if scope else ("", "")
    if target := headers.get("x-amz-target", ""):
        parameters = json.loads(body or b"{}")
        return Call(service, region, target.rpartition(".")[2], parameters, headers, body)
    form = {key: values[0] for key, values in parse_qs(body.decode(errors="replace")).items()}
    return Call(
        service,
        region,
        form.get("Action") or f"{method} {path.partition('?')[0]}",
        form,
        headers,
        body,
        path,
    )


def query_error(code: str, message: str = "as the test wants", status: int = 400) -> HttpResponse:
    """Build an error response for an XML API, such as EC2, Auto Scaling, ELB or STS."""
    text = (
        f"<Response><Errors><Error><Code>{code}</Code><Message>{message}</Message></Error></Errors>"
        f"<Error><Code>{code}</Code><Message>{message}</Message></Error><RequestID>1</RequestID></Response>"
    )
    return status, {"Content-Type": "text/xml"}, text.encode()


def json_response(value: object, status: int = 200) -> HttpResponse:
    return status, {"Content-Type": "application/x-amz-json-1.1"}, json.dumps(value).encode()


def json_error(code: str, message: str = "as the test wants", status: int = 400) -> HttpResponse:
    return json_response({"__type": code, "message": message}, status)


class AwsProxy:
    """A proxy in front of moto whose `url` clients use as their AWS endpoint.

    Each function in `rules` receives a call and returns a response, or None to pass it on. Calls
    that no rule handles go to moto.
    """

    def __init__(self, moto_port: int) -> None:
        self.moto_port = moto_port
        self.calls: Counter[str] = Counter()  # Keys look like `ec2:DescribeInstances`.
        self.rules: list[Callable[[Call], HttpResponse | None]] = []
        proxy = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True  # Otherwise each body waits for a delayed ACK.

            def handle_one(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
                headers = {key.lower(): value for key, value in self.headers.items()}
                call = parse_call(self.command, self.path, headers, body)
                proxy.calls[f"{call.service}:{call.action}"] += 1
                response = next(
                    (result for rule in list(proxy.rules) if (result := rule(call)) is not None),
                    None,
                )
                status, response_headers, data = response or forward(
                    moto_port, self.command, self.path, headers, body
                )
                self.send_response(status)
                for key, value in response_headers.items():
                    self.send_header(key, value)
                if "Content-Length" not in response_headers:
                    self.send_header("Content-Length", str(len(data)))
                with suppress(BrokenPipeError, ConnectionResetError):  # The client has exited.
                    self.end_headers()
                    if self.command != "HEAD":
                        self.wfile.write(data)

            do_GET = do_POST = do_PUT = do_DELETE = do_HEAD = do_PATCH = handle_one

            def log_message(self, *_: object) -> None: ...

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.daemon_threads = True
        self.url = f"http://127.0.0.1:{self.server.server_port}"

    def stub_response(self, action: str, response: HttpResponse) -> None:
        """Return a fixed response to every call of `action`."""
        self.rules.append(lambda call: response if call.action == action else None)

    def edit_responses(self, action: str, edit: Callable[[str], str]) -> None:
        """Pass the body of each of moto's responses to `action` through `edit`."""

        def respond(call: Call) -> HttpResponse | None:
            if call.action != action:
                return None
            status, response_headers, data = forward(
                self.moto_port, "POST", "/", call.headers, call.body
            )
            return status, response_headers, edit(data.decode()).encode()

        self.rules.append(respond)

    def check_signatures(self, secret: str = "test", token: str | None = None) -> None:
        """Verify the signatures of `GetCallerIdentity` calls, which moto does not do."""
        from botocore.auth import SigV4Auth
        from botocore.awsrequest import AWSRequest
        from botocore.credentials import Credentials

        def check(call: Call) -> HttpResponse | None:
            if call.service != "sts" or call.action != "GetCallerIdentity":
                return None
            signed = (
                call.headers["authorization"]
                .partition("SignedHeaders=")[2]
                .partition(",")[0]
                .split(";")
            )
            headers = {
                name: call.headers[name]
                for name in signed
                if name not in ("host", "x-amz-date", "x-amz-security-token")
            }
            request = AWSRequest(
                "POST", f"http://{call.headers['host']}/", data=call.body, headers=headers
            )
            auth = SigV4Auth(Credentials("test", secret, token), "sts", call.region)
            request.context["timestamp"] = call.headers["x-amz-date"]
            request.headers["X-Amz-Date"] = call.headers["x-amz-date"]
            if token:
                request.headers["X-Amz-Security-Token"] = token
            signature = auth.signature(
                auth.string_to_sign(request, auth.canonical_request(request)), request
            )
            return (
                None
                if call.headers["authorization"].endswith(signature)
                else query_error("SignatureDoesNotMatch", status=403)
            )

        self.rules.append(check)

    def role(self, name: str, session: str) -> dict[str, str]:
        """Return environment variables with a role's credentials, and enable signature checks."""
        arn = f"arn:aws:iam::{ACCOUNT}:role/{name}"
        form = urlencode(
            {
                "Action": "AssumeRole",
                "Version": "2011-06-15",
                "RoleArn": arn,
                "RoleSessionName": session,
            }
        )
        scope = (
            "AWS4-HMAC-SHA256 Credential=test/20260101/eu-west-1/sts/aws4_request, "
            "SignedHeaders=host, Signature=0"
        )
        headers = {"Authorization": scope, "Content-Type": "application/x-www-form-urlencoded"}
        _status, _headers, data = forward(self.moto_port, "POST", "/", headers, form.encode())
        names = {
            "AWS_ACCESS_KEY_ID": "AccessKeyId",
            "AWS_SECRET_ACCESS_KEY": "SecretAccessKey",
            "AWS_SESSION_TOKEN": "SessionToken",
        }
        credentials = {
            name: re.findall(f"<{tag}>(.*?)</{tag}>", data.decode())[0]
            for name, tag in names.items()
        }
        self.check_signatures(
            credentials["AWS_SECRET_ACCESS_KEY"], credentials["AWS_SESSION_TOKEN"]
        )
        return credentials

    def complete_lifecycle_actions(self) -> set[tuple[str, ...]]:
        """Emulate the launch lifecycle hook, which moto lacks.

        Each action can be completed once. The returned set collects the completed actions.
        """
        completed: set[tuple[str, ...]] = set()

        def respond(call: Call) -> HttpResponse | None:
            if call.action == "RecordLifecycleActionHeartbeat":
                return query_error(
                    "ValidationError",
                    "No active Lifecycle Action found with instance ID "
                    f"{call.parameters['InstanceId']}",
                )
            if call.action != "CompleteLifecycleAction":
                return None
            action = tuple(
                call.parameters[key]
                for key in (
                    "AutoScalingGroupName",
                    "LifecycleHookName",
                    "InstanceId",
                    "LifecycleActionResult",
                )
            )
            if action[1] != LAUNCH_HOOK or action in completed:
                return query_error(
                    "ValidationError",
                    f"No active Lifecycle Action found with instance ID {action[2]}",
                )
            completed.add(action)
            return 200, {"Content-Type": "text/xml"}, b"<R><CompleteLifecycleActionResult/></R>"

        self.rules.append(respond)
        return completed

    def reset(self) -> None:
        self.calls.clear()
        self.rules.clear()
        forward(self.moto_port, "POST", "/moto-api/reset", {}, b"")


def forward(
    port: int, method: str, path: str, headers: dict[str, str], body: bytes
) -> HttpResponse:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        connection.request(
            method,
            path,
            body,
            {
                key: value
                for key, value in headers.items()
                if key not in ("content-length", "connection")
            },
        )
        response = connection.getresponse()
        data = response.read()
        response_headers = {
            key: value
            for key, value in response.getheaders()
            if key.lower() not in ("content-length", "connection", "transfer-encoding")
        }
        if method == "HEAD":
            response_headers["Content-Length"] = response.getheader("Content-Length", "0")
        return response.status, response_headers, data
    finally:
        connection.close()


@contextmanager
def serving(server: ThreadingHTTPServer) -> Iterator[None]:
    thread = threading.Thread(
        target=server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True
    )
    thread.start()
    try:
        yield
    finally:
        server.shutdown()
        server.server_close()
        thread.join()


@contextmanager
def moto() -> Iterator[int]:
    """Run a moto server in a subprocess and yield its port."""
    port = free_port()
    process = subprocess.Popen(
        [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)],
        env={**os.environ, "MOTO_AMIS_PATH": str(MOTO_IMAGES)},
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:

        def is_ready() -> bool:
            assert process.poll() is None, "moto has exited"
            forward(port, "GET", "/moto-api/", {}, b"")
            return True

        until("moto responds", is_ready, retry_on=(OSError,))
        yield port
    finally:
        process.kill()  # A graceful shutdown takes too long on a busy machine.
        process.wait()


class MetadataService:
    """A fake IMDSv2 server that serves `values`, keyed by the path below /latest/.

    `token_s` is the token lifetime, and `wait_s` delays each response. With `v1_only` the server
    issues no tokens, and with `off` it rejects all requests.
    """

    def __init__(self) -> None:
        self.values: dict[str, str] = {}
        self.token_s, self.wait_s = 21_600.0, 0.0
        self.v1_only = self.off = False
        self.tokens: dict[str, float] = {}
        self.request_counts: Counter[str] = Counter()
        service = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True  # Otherwise each body waits for a delayed ACK.

            def answer(self, status: int, text: str = "") -> None:
                self.send_response(status)
                self.send_header("Content-Length", str(len(text.encode())))
                with suppress(BrokenPipeError):  # the client has given up
                    self.end_headers()
                    self.wfile.write(text.encode())

            def do_PUT(self) -> None:
                time.sleep(service.wait_s)
                if service.off:
                    return self.answer(403)
                if service.v1_only or self.path != "/latest/api/token":
                    return self.answer(404)
                if not self.headers.get("X-aws-ec2-metadata-token-ttl-seconds", "").isdecimal():
                    return self.answer(400)
                token = f"token-{len(service.tokens)}"
                service.tokens[token] = time.monotonic() + service.token_s
                return self.answer(200, token)

            def do_GET(self) -> None:
                time.sleep(service.wait_s)
                path = self.path.removeprefix("/latest/")
                service.request_counts[path] += 1
                if service.off:
                    return self.answer(403)
                if (
                    not service.v1_only
                    and service.tokens.get(self.headers.get("X-aws-ec2-metadata-token", ""), 0)
                    < time.monotonic()
                ):
                    return self.answer(401)
                if path not in service.values:
                    return self.answer(404)
                return self.answer(200, service.values[path])

            def log_message(self, *_: object) -> None: ...

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.daemon_threads = True
        self.url = f"http://127.0.0.1:{self.server.server_port}"

    def set_instance(
        self, instance: str, *, region: str = "eu-west-1", address: str = "10.0.0.1"
    ) -> None:
        """Serve the ID and identity document of `instance`."""
        document = {
            "instanceId": instance,
            "accountId": ACCOUNT,
            "region": region,
            "availabilityZone": f"{region}a",
            "privateIp": address,
        }
        self.values["dynamic/instance-identity/document"] = json.dumps(document)
        self.values["meta-data/instance-id"] = instance
