"""Deliver the new ring key to the remaining members after an expulsion."""
