"""TLS certificates for the reverse proxies of a service group.

One host requests each certificate and stores it in the ring. Every host in the group then writes it
to disk.
"""
