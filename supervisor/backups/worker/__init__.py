"""The worker process that backs up, restores and moves the data of a fleet's service.

The supervisor imports this package only to start it. The work begins in `__main__.py`.
"""
