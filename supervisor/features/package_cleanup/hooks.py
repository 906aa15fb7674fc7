"""Clean up in the background, unless `--no-package-cleanup` is set."""

from collections.abc import Iterator

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.package_cleanup.cleaner import PackageCleaner


class Hooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        if host.settings.package_cleanup:
            yield PackageCleaner(host)
