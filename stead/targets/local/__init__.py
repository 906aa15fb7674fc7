"""Run a fleet whose only host is `localhost` on this machine, without SSH, systemd or root."""
