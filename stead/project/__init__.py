"""Deploy a project, which is an application in a directory, to hosts over SSH.

Only the `agent` package runs on the hosts and requires Linux. See docs/reference/projects.md.
"""
