"""The log archive of a project, whose generation is in the project's record."""

from stead.agent.project_records import load_record
from supervisor.backups.log_archive.archive_host import ArchiveHost
from supervisor.model.storage.project_paths import JOURNAL_FILE


class ProjectArchiveHost(ArchiveHost):
    def read_generation(self) -> int | None:
        """Return the data's generation, or None during a cutover, which may yet roll back."""
        generation = load_record(self.data.name).generation
        is_settled = not (self.directory / JOURNAL_FILE).exists()
        if is_settled and generation == load_record(self.data.name).generation:
            return generation
        return None
