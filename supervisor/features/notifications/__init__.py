"""Deliver notifications to webhooks, programs and cloud services."""
