"""Find the lines that a fleet file needs so that its services lose no data."""

from __future__ import annotations

from collections.abc import Iterator

from hart.runtime.local_files import describe_split
from stead.fleet.implied.settings import Inputs
from stead.fleet.missing_lines import MissingLine


def find_data_lines(inputs: Inputs) -> Iterator[MissingLine]:
    """Yield a line for each site whose visitors would see other files on each of its hosts."""
    for name, service in inputs.fleet.services.items():
        site, needs, count = service.site, inputs.needs.get(name), len(inputs.hosts[name])
        has_files = needs is not None and needs.local_files
        if has_files and site.domains and count > 1 and not service.data.is_separate:
            yield MissingLine(
                table=f"service.{name}",
                line="separate-data = true",
                reason=f"{name} {describe_split(inputs.needs[name].local_files, count)}",
                alternative="give it a role with one host, or store the data in a database server "
                "or an object store",
            )
