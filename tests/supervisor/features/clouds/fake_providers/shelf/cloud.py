"""The implementation of `shelf`, a fake cloud provider that keeps its state in files.

The package docstring describes the file layout.
"""

import asyncio
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

from steadlib.errors import DeniedError
from supervisor.gossip.discovery.watchfile import PeerFileSource
from supervisor.model.cloud import AlarmFound, CloudInstance, InstanceLifecycle
from supervisor.model.lifecycle.registration import TargetReading, TargetState
from supervisor.ring.sources import NoRing


class Entry:
    """One target's registration in a load balancer."""

    def __init__(self, directory, target, memory):
        self.directory, self.target, self.memory = directory, target, memory

    def __str__(self):
        return f"{self.target} in {self.directory.name}"

    async def read_target(self, *, age_s=0.0):
        return Shelf.readings(self.directory).get(self.target, TargetReading(TargetState.ABSENT))

    async def add(self):
        self.memory.set(self.target)
        self.directory.mkdir(parents=True, exist_ok=True)
        (self.directory / self.target).write_text(TargetState.HEALTHY)

    async def remove(self):
        (self.directory / (self.memory.get() or self.target)).unlink(missing_ok=True)
        self.memory.set("")


class Shelf:
    """The provider, which implements most of the cloud interfaces in a single class."""

    def __init__(self, environ):
        self.path, self.id = Path(environ["SHELF"]), environ.get("INSTANCE", "one")
        self.api_call_counts = Counter()
        self.balancers = self.instances = self.discovery = self.identity = self.secrets = self
        self.alarms = Alarms(self.path / "alarms")

    async def close(self): ...

    # --- load balancers

    @staticmethod
    def readings(directory):
        files = directory.iterdir() if directory.exists() else ()
        return {file.name: TargetReading(TargetState(file.read_text())) for file in files}

    def get_entry(self, named, *, port, service, memory):
        return Entry(self.path / "balancers" / named.name, f"{self.id}:{port()}", memory)

    async def read_all(self, named):
        self.api_call_counts["shelf:ReadAll"] += 1
        return self.readings(self.path / "balancers" / named.name)

    def clear_cached_readings(self): ...

    # --- instances

    @property
    def cached_local_instance(self):
        return CloudInstance(instance_id=self.id, account="shelf", region="here")

    async def fetch_local_instance(self):
        return self.cached_local_instance

    async def is_terminated(self, instance):
        return (self.path / "instances" / instance.instance_id).read_text() == "ended"

    # --- peer discovery and identity

    def create_sources(self, text, say, *, company, chance):
        return [PeerFileSource(self.path / text, say)]

    def create_instance_monitor(self, ring, say):
        return Members()

    async def prove(self, kind, binding):
        proof = self.path / "proofs" / self.id
        proof.parent.mkdir(exist_ok=True)
        proof.write_bytes(binding)
        return {"kind": kind, "id": self.id}

    async def identify(self, rules, proof, binding, now_s):
        if (self.path / "proofs" / proof["id"]).read_bytes() != binding:
            raise DeniedError(proof["id"], "has proved something else")
        return SimpleNamespace(
            description=f"host {proof['id']} of the shelf",
            instance_id=proof["id"],
            single_use_until=None,
        )

    # --- secrets

    async def read(self, source, name):
        return (self.path / "secrets" / name).read_bytes()

    # --- instance lifecycle, logs, events and checks

    def lifecycle(self, host, sync, stop):
        return Lifecycle(self.path / "ends" / self.id, stop)

    def log_sink(self, where):
        return LogSink(self.path / where)

    def event_sender(self, where, ring):
        async def send(events):
            with (self.path / "events").open("a") as file:
                file.writelines(f"{ring} {event.kind}\n" for event in events)
            return list(events), None

        return send

    async def read_check_values(self, kind, subject):
        return {"exists": (self.path / subject).exists()}


class Alarms:
    def __init__(self, directory):
        self.directory = directory

    async def read(self, names):
        files = {name: self.directory / name.partition(":")[2] for name in names}
        return {
            name: AlarmFound(state=file.read_text())
            for name, file in files.items()
            if file.exists()
        }


class Lifecycle(InstanceLifecycle):
    """A watcher that stops the host when its termination notice appears."""

    name = "shelf"

    def __init__(self, file, stop):
        self.file, self.stop = file, stop

    async def run(self):
        while not self.file.exists():  # noqa: ASYNC110  another process writes it
            await asyncio.sleep(0.05)
        self.stop(self.file.read_text())


class LogSink:
    def __init__(self, directory):
        self.directory = directory

    async def send(self, stream, events):
        file = self.directory / stream
        file.parent.mkdir(parents=True, exist_ok=True)
        with file.open("a") as out:
            out.writelines(f"{event['message']}\n" for event in events)
        return ""


class Members(NoRing):
    """An instance monitor that does nothing."""

    def __init__(self):
        self.facts = {}

    async def run(self): ...


open_cloud = Shelf
