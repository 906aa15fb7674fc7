"""Read an object in Amazon S3, and replace it using conditional writes only."""

from __future__ import annotations

from typing import Any, Final

from steadlib.clouds.aws.client import Aws
from steadlib.errors import LimitError, NotFoundError, SteadError, UnavailableError

# S3 returns NoSuchKey for a conditional write to an object that was deleted meanwhile.
CONFLICT_CODES: Final = frozenset({"PreconditionFailed", "ConditionalRequestConflict", "NoSuchKey"})


class S3Object:
    def __init__(self, aws: Aws, url: str) -> None:
        self._aws, self._url = aws, url
        self._bucket, _, self._key = url.removeprefix("s3://").partition("/")

    async def read(self, limit: int) -> tuple[bytes, str]:
        """Return the object's content and ETag. Both are empty if the object does not exist."""
        try:
            response = await self._aws.call("s3", "GetObject", Bucket=self._bucket, Key=self._key)
        except NotFoundError as error:
            if error.data.get("code") != "NoSuchKey":
                raise
            return b"", ""
        async with response["Body"]:
            if response["ContentLength"] > limit:
                raise LimitError(self._url, f"is larger than {limit} bytes")
            try:
                return await response["Body"].read(), response["ETag"]
            except Exception as error:
                # The stream can raise exceptions from both aiohttp and botocore.
                raise UnavailableError(self._url, f"could not be downloaded: {error}") from error

    async def write(self, data: bytes, *, replacing: str) -> bool:
        """Write the object if its ETag is still `replacing`, and return whether it was written.

        If `replacing` is empty, the object must not exist yet.
        """
        request: dict[str, Any] = {"IfMatch": replacing} if replacing else {"IfNoneMatch": "*"}
        try:
            await self._aws.call(
                "s3", "PutObject", Bucket=self._bucket, Key=self._key, Body=data, **request
            )
        except SteadError as error:
            if error.data.get("code") not in CONFLICT_CODES:
                raise
            return False
        return True
