"""A view with the newest entry of each shard under a prefix."""

from typing import Self, cast

from ._native import AsyncClient, Client, RawHeadMap
from ._types import Entry, Page


class HeadMap:
    """The heads under a prefix, from `Client.head_map`. Threads can share it."""

    def __init__(self, raw: RawHeadMap) -> None:
        self._raw = raw

    def get(self, shard: str, *, consistency: str = "strong") -> Entry | None:
        """The newest entry, or None if the shard is deleted or was never written. The name includes the prefix."""
        return cast("Entry | None", self._raw.get(shard, consistency))

    def items(self, *, consistency: str = "strong") -> Page[tuple[str, Entry]]:
        """All names with their newest entries, in order, at one LSN."""
        return cast("Page[tuple[str, Entry]]", self._raw.items(consistency))

    def close(self) -> None:
        self._raw.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncHeadMap:
    """Like `HeadMap`, from `await AsyncClient.head_map`."""

    def __init__(self, raw: RawHeadMap) -> None:
        self._raw = raw

    async def get(self, shard: str, *, consistency: str = "strong") -> Entry | None:
        return cast("Entry | None", await self._raw.get(shard, consistency))

    async def items(self, *, consistency: str = "strong") -> Page[tuple[str, Entry]]:
        return cast("Page[tuple[str, Entry]]", await self._raw.items(consistency))

    async def close(self) -> None:
        self._raw.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def open_head_map(self: Client, prefix: str) -> HeadMap:
    """Keeps the newest entry of each shard under a prefix in memory, and returns once it has them all."""
    return HeadMap(self._head_map(prefix))


async def open_async_head_map(self: AsyncClient, prefix: str) -> AsyncHeadMap:
    """Keeps the newest entry of each shard under a prefix in memory, and returns once it has them all."""
    return AsyncHeadMap(await self._head_map(prefix))
