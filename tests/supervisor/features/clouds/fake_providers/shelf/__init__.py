"""A fake cloud provider that implements the interfaces in supervisor/model/cloud.py.

It keeps its state in these files, under the directory in the SHELF environment variable:

balancers/NAME/TARGET     the state of a load balancer target, such as `healthy`
instances/ID              the state of an instance; $INSTANCE is the local instance's ID
alarms/NAME               the state of an alarm
ends/ID                   a termination notice that contains the reason
logs/HOST/STREAM          log lines
events                    events of the ring
members                   the addresses of members, one per line
proofs/ID                 the host's latest identity proof
secrets/NAME              a secret
"""
