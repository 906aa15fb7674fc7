"""Backup locations, retention, local copies and the rules for a restore's cutover."""
