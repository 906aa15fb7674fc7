"""The whole fleet back to a moment: simulated.py and real.py."""
