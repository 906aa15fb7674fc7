"""Gather what a plan depends on, have it confirmed, execute it, wait, and check the outcome.

main_flow.py is the entry point.
"""
