"""The Python clients of live/proxy/drivers.rs. Arguments: NAME URL."""

import sys
from collections.abc import Callable
from pathlib import Path

import psycopg
from psycopg.errors import SerializationFailure

INSERT = "INSERT INTO proxied VALUES (current_setting('app.client'), %s)"


def insert(connection: psycopg.Connection, number: int) -> None:
    connection.execute(INSERT, [number])


def copy(connection: psycopg.Connection, number: int) -> None:
    with connection.cursor().copy("COPY proxied FROM STDIN") as writer:
        writer.write_row(["copy", number])
    query = "COPY (SELECT count(*) FROM proxied WHERE client = 'copy') TO STDOUT"
    with connection.cursor().copy(query) as reader:
        assert list(reader.rows()) == [(str(number),)]


def pipeline(connection: psycopg.Connection, number: int) -> None:
    with connection.pipeline():
        before = connection.execute("SELECT %s::int", [number])
        connection.execute(INSERT, [number])
        after = connection.execute("SELECT -%s::int", [number])
    assert (before.fetchall(), after.fetchall()) == ([(number,)], [(-number,)])


def pooled(connection: psycopg.Connection, number: int) -> None:
    # Transaction pooling keeps no settings, and before 1.21 no prepared statements.
    query = "INSERT INTO proxied VALUES ('pgbouncer', %s)"
    connection.execute(query, [number], prepare=False)


def with_psycopg(name: str, url: str) -> Callable[[int], bool]:
    work = {"psycopg": insert, "copy": copy, "pipeline": pipeline, "pgbouncer": pooled}
    connection = psycopg.connect(url)
    connection.execute("SELECT set_config('app.client', %s, false)", [name])
    connection.commit()

    def write(number: int) -> bool:
        try:
            work[name](connection, number)
            connection.commit()
        except SerializationFailure:
            connection.rollback()
            return False
        return True

    return write


def with_sqlalchemy(url: str) -> Callable[[int], bool]:
    # Only this client pays for the slow import.
    from sqlalchemy import MetaData, Table, create_engine, exc, func, orm, text

    engine = create_engine(url.replace("postgresql:", "postgresql+psycopg:"))
    table = Table("proxied", MetaData(), autoload_with=engine)
    with engine.begin() as connection:
        connection.execute(text("SET app.client = 'sqlalchemy'"))
    client = func.current_setting("app.client")

    def write(number: int) -> bool:
        try:
            with orm.Session(engine) as session, session.begin():
                session.execute(table.insert().values(client=client, number=number))
        except exc.OperationalError as error:
            if not isinstance(error.orig, SerializationFailure):
                raise
            return False
        return True

    return write


def main(name: str, url: str) -> None:
    write = with_sqlalchemy(url) if name == "sqlalchemy" else with_psycopg(name, url)
    number = 1
    while not Path("stop").exists():
        if write(number):
            print(number, flush=True)
            number += 1
        else:
            print("retry", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
