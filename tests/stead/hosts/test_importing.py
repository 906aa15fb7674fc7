"""An import makes every instance of the application run its release hook again."""

from io import BytesIO
from unittest.mock import Mock

import pytest

from stead.hosts.database.access import Database
from stead.hosts.database.importing import replace_database, require_postgresql
from stead.hosts.database.operations import BoundDatabase
from stead.hosts.pause import Application, Instance
from stead.hosts.running_jobs import Scope
from steadlib.errors import ConflictError, ErrorCode, UsageError
from supervisor.model.messages.service import StartService, StopService
from supervisor.model.messages.service_status import RunRow, ServiceRow
from tests.support.errors import raises_error


def create_host(desired, *, is_current=True):
    services = {
        "shop": ServiceRow(service="shop", state=desired, desired=desired, ready=desired == "up")
    }
    return Mock(services=services, supports_replaced_data=is_current, **{"call.return_value": []})


def import_dump(*hosts):
    jobs = Scope({host: ["shop"] for host in hosts}, wait_s=0.01)
    application = Application("shop", [Instance(host, "shop") for host in hosts], jobs, "stead up")
    bound = BoundDatabase(group="db.default", user="shop", database="shop")
    replace_database(Database(hosts[0], "shop", "postgresql", bound), application, BytesIO())


def test_a_stopped_instance_also_learns_of_the_import_and_stays_stopped():
    running, stopped = create_host("up"), create_host("down")
    import_dump(running, stopped)
    stop, start = (call.args[0] for call in running.send.call_args_list)
    assert stop == StopService(name="shop", replaces_data=True)
    assert isinstance(start, StartService)
    stopped.send.assert_called_once_with(stop)


def test_a_job_that_outlasts_the_wait_is_refused_before_the_upload(monkeypatch):
    monkeypatch.setattr("stead.hosts.running_jobs.POLL_S", 0)
    host = create_host("up")
    row = host.services["shop"]
    row.schedule, row.runs = "daily", [RunRow(id="1", outcome="begun", because="")]
    with raises_error(ErrorCode.WORK_UNFINISHED):
        import_dump(host)
    assert not host.call.called
    assert not host.send.called


def test_a_host_that_would_skip_the_hook_is_refused_before_the_upload():
    current = create_host("up")
    with pytest.raises(ConflictError):
        import_dump(current, create_host("up", is_current=False))
    assert not current.method_calls


def test_import_is_refused_if_the_server_is_not_postgresql():
    bound = BoundDatabase(group="shop-mariadb.default", user="shop", database="shop")
    with pytest.raises(UsageError, match="shop-mariadb"):
        require_postgresql(Database(None, "shop", "mariadb", bound), "stead database shell")
