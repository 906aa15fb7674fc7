"""The one verdict on a fleet, which commands, alerts and pages read. judgement.py is the entry."""
