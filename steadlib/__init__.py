"""Shared code for errors, files, console output, HTTP, web pages, Linux and messages."""
