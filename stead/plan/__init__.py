"""Compare a fleet's description with one snapshot of its ring, and choose the steps.

Nothing here does I/O. planner.py is the entry point, and plan_steps.py defines the steps.
"""
