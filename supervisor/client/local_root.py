"""The Stead root in which an agent or a supervisor's worker process runs."""

import os
from pathlib import Path
from typing import Final

from hart.root import DEFAULT_ROOT, Root
from supervisor.model.backups.tasks import ROOT_VARIABLE

# A supervisor sets the variable for its own workers. STEAD_ROOT is ignored, because a login's
# environment may have it for another purpose.
ROOT: Final = Root(Path(os.environ.get(ROOT_VARIABLE, DEFAULT_ROOT)))
