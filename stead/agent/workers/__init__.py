"""Operations that the agent runs in a child process, with their own environment and directory."""

from steadlib.collector import collect_less_often

collect_less_often()  # This must precede the imports of a worker.
