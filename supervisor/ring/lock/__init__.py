"""The ring lock, which makes hosts accept only what operators have approved.

docs/internals/ring-integrity.md explains the design. core/trust.py makes every decision.
"""
