"""The supervisor's HTTP gateway for status, health, metrics, commands and web pages."""
