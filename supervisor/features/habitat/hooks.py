"""Look for the state of a previous Habitat supervisor."""

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.features.habitat import state_import


class Hooks(FeatureHooks):
    def on_cold_start(self, host: Host) -> None:
        host.sync.set_document_importer(state_import.begin_import(host))
