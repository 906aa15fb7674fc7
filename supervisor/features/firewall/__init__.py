"""The nftables table that closes the ports of isolated services."""
