"""A fake implementation of the cloud provider interface in steadlib/clouds/cloud.py."""

from pathlib import Path

from steadlib.clouds.cloud import Caller
from steadlib.errors import DeniedError


class Shelf:
    """A cloud provider that reads secrets from files in `$SHELF/secrets`.

    Its identity proof is just the unsigned binding, the value that ties a proof to one session.
    """

    def __init__(self, environ):
        self.path = Path(environ["SHELF"])

    async def sign(self, binding):
        return {"host": "one", "binding": binding.hex()}

    async def verify(self, proof, binding):
        if proof["binding"] != binding.hex():
            raise DeniedError(proof["host"], "has proved something else")
        return Caller(account="shelf", arn=proof["host"], region="here")

    async def read_secret(self, source, name):
        return (self.path / "secrets" / name).read_bytes()

    def instance_credentials(self):
        return str(self.path)

    async def close(self): ...


def open_cloud(environ, *, signs):
    return Shelf(environ)
