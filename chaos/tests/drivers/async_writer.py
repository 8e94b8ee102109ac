"""The asyncpg client of live/proxy/drivers.rs. Arguments: NAME URL."""

import asyncio
import sys
from pathlib import Path

import asyncpg  # type: ignore[import-untyped]

INSERT = "INSERT INTO proxied VALUES (current_setting('app.client'), $1)"
UPDATE = "UPDATE prices SET price = $1"


async def main(name: str, url: str) -> None:
    connection = await asyncpg.connect(url)
    await connection.execute("SELECT set_config('app.client', $1, false)", name)
    # The cached statement goes on sending a binary bigint after the migration.
    await connection.execute("CREATE TABLE prices AS SELECT 0::bigint price")
    await connection.execute(UPDATE, 0)
    await connection.execute("ALTER TABLE prices ALTER price TYPE float8")
    number = 1
    while not Path("stop").exists():
        try:
            async with connection.transaction():
                await connection.execute(INSERT, number)
                await connection.execute(UPDATE, number)
                assert await connection.fetchval("TABLE prices") == number
        except asyncpg.SerializationError:
            print("retry", flush=True)
            continue
        print(number, flush=True)
        number += 1
    await connection.execute("DROP TABLE prices")
    await connection.close()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
