"""What an operator sees on a host without running a check: its dashboard and its incidents."""

import json
import re
from contextlib import closing
from http.client import HTTPConnection

from supervisor.features.web_base.context import build_cookie_name
from tests.support.network_isolation import entered

DASHBOARD_PORT = 9631
TIMEOUT_S = 10
PROBLEM = re.compile(r'data-level="([^"]+)">\s*<p>(.*?)</p>', re.DOTALL)


class Displays:
    def __init__(self, lab):
        self._lab, self._token = lab, ""

    def _run(self, host, command):
        result = self._lab.run(host, command)
        result.check_returncode()
        return result.stdout

    def list_page_problems(self, host):
        """Return the problems on the overview, other than those that contradict no requirement."""
        if not self._token:
            self._token = self._run(host, "stead sup token create --name soak --role view").strip()
        connection = HTTPConnection("127.0.0.1", DASHBOARD_PORT, timeout=TIMEOUT_S)
        cookie = build_cookie_name(f"127.0.0.1:{DASHBOARD_PORT}")
        headers = {"Accept": "text/html", "Cookie": f"{cookie}={self._token}"}
        with entered(self._lab.get_namespace(host)), closing(connection):
            connection.request("GET", "/", headers=headers)
            response = connection.getresponse()
            page = response.read().decode()
        assert response.status == 200, page
        assert 'id="summary"' in page, page
        return [text for level, text in PROBLEM.findall(page) if level != "at risk"]

    def list_incidents(self, host):
        return json.loads(self._run(host, "stead incident list --json"))["incidents"]
