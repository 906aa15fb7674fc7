"""A fake of the agent, the process that project commands start on each host over SSH.

The fake speaks the real protocol, behaves like a healthy host, and keeps its state in a FakeRing.
"""

import queue
import typing
from contextlib import nullcontext, suppress
from types import SimpleNamespace, UnionType

import msgspec
from msgspec.structs import replace

from stead.hosts import protocol
from stead.hosts.fleet_operations import ListDataFiles
from stead.hosts.login import Login
from stead.hosts.operations import Forward, InstallFiles, ReadSnapshot
from stead.hosts.program_services import TUNNEL_PACKAGE
from stead.hosts.protocol import Call, Hello, Operation, Response
from stead.project.agent_protocol import operations
from stead.project.agent_protocol.replies import BackupStatus, Inventory, Package
from steadlib.messages import from_plain, to_plain
from supervisor.base.control.messages import Request
from supervisor.certificates import messages
from supervisor.certificates.core.documents import ACCOUNT_SECRET, INTERNAL_CA
from supervisor.model.messages import config, deploy, ring, supervisor
from supervisor.model.messages.service_status import GetStatus
from supervisor.model.reverse_proxy import PROXY_PACKAGE, SiteResponse

DOMAIN, FIRST_RELEASE = "shop.test", "1/20260101000000"


def build_default(kind, **values):
    """Return an empty value of a type. A struct gets the given fields."""
    if isinstance(kind, UnionType):
        return build_default(typing.get_args(kind)[-1])
    if hasattr(kind, "__struct_fields__"):
        required = (field for field in msgspec.structs.fields(kind) if field.required)
        values = {f.name: build_default(f.type) for f in required if f.name not in values} | values
    return kind and kind(**values)


def decode(base, name, fields):
    """Return the message of the subclass that has the given name on the wire."""
    kinds = [base]
    for kind in kinds:
        if kind.__struct_config__.tag == name and fields.keys() <= {*kind.__struct_encode_fields__}:
            return from_plain(fields, kind, thing=name)
        kinds += kind.__subclasses__()
    raise LookupError(name)


class Pipes(nullcontext):
    """The standard input and output of an agent."""

    def __init__(self, agent):
        super().__init__()
        self._agent, self._frames = agent, queue.SimpleQueue()
        self._frames.put(Hello(protocol.PROTOCOL_VERSION, agent.host.id, agent.abilities))

    def write(self, data):
        if (call := msgspec.msgpack.decode(data, type=Call)).operation:
            response = self._agent.respond(call)
            if response.chunk:
                self._frames.put(Response(chunk=response.chunk))
            self._frames.put(Response(result=response.result))

    def readline(self):
        return protocol.GREETING

    def read1(self, _):
        return protocol.pack_frame(self._frames.get_nowait())

    def flush(self): ...
    def close(self): ...


class FakeAgent:
    """A stand-in for the SSH connection to a host. Unknown requests get an empty reply."""

    def __init__(self, host, abilities):
        self.host, self.ring, self.abilities = host, host.ring, list(abilities)
        self.login, self.record = Login.parse(host.label), {}
        self.shown_name = host.label
        self.installed = [f"{name}/{FIRST_RELEASE}" for name in (PROXY_PACKAGE, TUNNEL_PACKAGE)]
        self.archives, self.keys = [], ["stead-1.sym.key", "shop-1.pub"]
        self.backup_key, self.backup_place = "", ""
        self.data_files, self.emptied_services = [], []
        self.row_changes = {}  # How the status of each service differs from that of a new project.

    def start(self, *_, **__):
        pipes = Pipes(self)
        return SimpleNamespace(stdin=pipes, stdout=pipes, wait=lambda *_: 0, kill=lambda: None)

    def find_direct_address(self):
        return ""

    def run(self, _script):
        """Let every shell script succeed."""

    def respond(self, call):
        operation, chunks = decode(Operation, call.operation, call.fields), []
        try:
            result = self.perform(operation, chunks.append)
        except NotImplementedError:
            result = build_default(operation.reply_type())
        return Response(result=result, chunk=b"".join(chunks) or None)

    def perform(self, operation, sink):  # noqa: C901
        match operation:
            case ReadSnapshot():
                return list(map(self.respond, operation.queries))
            case Forward():
                return self.send(decode(Request, operation.command, operation.fields))
            case operations.ReadRecord():
                return self.record
            case operations.SaveRecord():
                self.record = operation.value
            case operations.GetInventory():
                return Inventory(
                    installed=self.installed,
                    packages=self.archives,
                    keys=self.keys,
                    has_nft=True,
                    emptied_services=self.emptied_services,
                )
            case ListDataFiles():
                return self.data_files
            case InstallFiles():
                self.archives += [path.rpartition("/")[2] for path in operation.paths]
                self.installed.append("/".join(self.archives[-1].split("-")[:4]))
            case operations.DescribePackage():
                defaults = {"host": "0.0.0.0", "port": 8000}
                return Package(
                    ident=operation.ident, overlap=True, defaults=defaults, exports={"port": "port"}
                )
            case operations.BackupKey():
                self.backup_key = operation.key or self.backup_key
                return self.backup_key
            case operations.ConfigureBackups():
                self.backup_place = operation.place
            case operations.GetBackupStatus():
                return BackupStatus(state={"place": self.backup_place, "since": 1.0}, now=1.0)
            case operations.ProbeCertificate():
                return "fingerprint"
            case operations.ProbeSite():
                return SiteResponse(status=200, group="shop.default")
            case _:
                return self.host.call(operation, sink=sink)
        return None

    def send(self, request):
        members, values = [host.member_id for host in self.ring.hosts], {}
        match request:
            case GetStatus():
                return [self.describe(row) for row in self.host.send(request)]
            case supervisor.GetSupervisorStatus():
                values["build"] = ""
            case deploy.StartRollout():
                self.ring.release = request.release
            case deploy.GetRollout():
                values = {"result": "done", "desired_release": self.ring.release}
            case ring.GetRingStatus():
                values = {"member": self.host.member_id, "advertised": self.host.ring_address}
            case ring.ListMembers():
                values["rows"] = [
                    build_default(ring.MemberRow, member=id_, health="alive") for id_ in members
                ]
            case config.ChangeSecretReaders(group="web-server.default"):
                values["rows"] = [
                    build_default(config.StoredSecret, key=ACCOUNT_SECRET, members=members)
                ]
            case messages.ListCertificates():
                row = build_default(
                    messages.CertificateRow,
                    group="web-server.default",
                    name=DOMAIN,
                    expires="2030",
                    fingerprint="fingerprint",
                )
                values = {
                    "rows": [row],
                    "authority": build_default(messages.AuthorityRow, directory=INTERNAL_CA),
                }
            case _:
                with suppress(NotImplementedError):
                    self.host.send(request)
        return to_plain(build_default(typing.get_args(request.__orig_bases__[0])[0], **values))

    def describe(self, row):
        release = self.ring.release if row.service == "shop" else row.release
        row = replace(row, release=release, isolation=[], desired="up", ready=True)
        return replace(row, **self.row_changes)
