"""Async tasks on the in-memory cluster run on the event loop of the test, so they can share its database connections."""

import asyncio

import apus
import pytest
from apus.testing import Cluster

pytestmark = pytest.mark.second_tier


def test_a_task_shares_an_sqlalchemy_engine_with_the_test(tmp_path):
    pytest.importorskip("aiosqlite")
    sqlalchemy, extension = pytest.importorskip("sqlalchemy"), pytest.importorskip("sqlalchemy.ext.asyncio")
    worker = apus.Worker("http://127.0.0.1:1")

    async def main():
        engine = extension.create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/shop.db", pool_size=1, max_overflow=0, pool_timeout=5)

        async def execute(statement):
            async with engine.begin() as connection:
                result = await connection.execute(sqlalchemy.text(statement))
                return result.scalar() if result.returns_rows else None

        @worker.task(max_retries=0)
        async def insert(number: int) -> None:
            await asyncio.gather(*(execute(f"INSERT INTO orders VALUES ({number})") for _ in range(2)))

        try:
            # Waiting for the only connection binds the pool's queue to this loop.
            await asyncio.gather(execute("CREATE TABLE orders (number)"), execute("SELECT 1"))
            await asyncio.gather(*[(await insert.asubmit(number)).aresult() for number in range(3)])
            assert await execute("SELECT sum(number) FROM orders") == 6
        finally:
            await engine.dispose()

    with Cluster(worker):
        asyncio.run(main())
