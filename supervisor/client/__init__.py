"""The code with which commands, agents and workers send requests to a running supervisor."""
