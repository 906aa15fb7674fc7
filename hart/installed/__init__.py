"""Install, query and remove the packages on a host."""
