"""The exit code of `apply` agrees with the effect of each AWS key in an emulated account."""

from subprocess import CompletedProcess

import pytest

from hart.toml import dumps
from stead.aws.deployment.teardown import tear_down
from steadlib.errors import SteadError
from tests.stead.aws.deployment.commands import apply, ring_step
from tests.stead.aws.deployment.files import parse
from tests.support.aws.account.fixtures import account, aws, aws_proxy
from tests.support.fleet_keys.aws_rows import ACCOUNT, ROWS
from tests.support.fleet_keys.situations import Situations

__all__ = ["account", "aws", "aws_proxy", "ring_step"]
pytestmark = pytest.mark.slow


class EmulatedStage:
    """One role in an account without a ring, which therefore has no status and no revisions."""

    file = f"""
    fleet = {{ name = "shop", aws.account = "{ACCOUNT}", depot = "https://depot.test" }}
    role.web.aws.hosts = 1
    service.web = {{ ident = "acme/web", roles = ["web"] }}
    """

    def __init__(self, account):
        self.account, self.is_recreated, self._applied = account, False, ""

    def apply(self, document):
        if self.is_recreated and self._applied:
            tear_down(parse(text=self._applied), wait_s=0, purge=False, yes=True)
        try:
            code = apply(text=dumps(document))
        except SteadError as error:
            return CompletedProcess([], error.exit_code, "", str(error))
        self._applied = dumps(document)
        return CompletedProcess([], code, "", "")

    def check(self):
        return None

    def read_revision(self):
        return None


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.key)
def test_a_key_has_its_effect(row, account):
    Situations(row, EmulatedStage(account)).run()
