"""The systemd unit templates, and the setup of a host that runs the supervisor with systemd."""
