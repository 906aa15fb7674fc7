"""Gather the evidence that a fleet's declaration is in force. core/ judges it."""
