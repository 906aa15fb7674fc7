"""Registration of services with AWS load balancers."""
