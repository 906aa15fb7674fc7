"""The steps of `stead up`.

Each step does only the work that is still missing, so running the command again completes an
interrupted run.
"""
