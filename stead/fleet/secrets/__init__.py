"""Plan and apply the secrets of a fleet file, and their readers.

plan.py turns the file and the ring's state into the typed steps of actions.py.
runner.py carries them out.
"""
