"""Let a test host download from conda-forge, although the lab has no route to it."""

import os
import shutil
import urllib.error
import urllib.request
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from builder.conda.download import MIRROR_VARIABLE, find_channel_url
from tests.support.aws.fake_aws import serving
from tests.support.lab.lab import ROUTER, Lab
from tests.support.network_isolation import entered


def relay_conda_forge(lab: Lab, host: str) -> None:
    channel = find_channel_url(os.environ)

    class Relay(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            url = f"{channel}/{self.path.removeprefix('/conda-forge/')}"
            request = urllib.request.Request(url, method=self.command)
            try:
                response = urllib.request.urlopen(request, timeout=300)
            except urllib.error.HTTPError as error:
                response = error
            with response, suppress(ConnectionError):
                self.send_response(response.status)
                for name in ("Content-Length", "ETag", "Last-Modified"):
                    if value := response.headers[name]:
                        self.send_header(name, value)
                self.send_header("Cache-Control", "public, max-age=3600")
                self.end_headers()
                shutil.copyfileobj(response, self.wfile)

        def do_HEAD(self) -> None:
            self.do_GET()

        def log_message(self, *_: object) -> None: ...

    with entered(lab.network):
        server = ThreadingHTTPServer((ROUTER, 0), Relay)
    lab.servers.enter_context(serving(server))
    # The solver does not start without certificate authorities, which all cloud images have.
    script = "mkdir -p /etc/ssl/certs; cat >>/etc/ssl/certs/ca-certificates.crt"
    lab.run_checked(host, script, (lab.folder / "root.pem").read_bytes())
    setting = f"{MIRROR_VARIABLE}=http://{ROUTER}:{server.server_port}"
    lab.run_checked(host, f"echo {setting} >>/etc/environment")
