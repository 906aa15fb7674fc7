"""The state and the checks of the projects that `stead up` has deployed to a host."""
