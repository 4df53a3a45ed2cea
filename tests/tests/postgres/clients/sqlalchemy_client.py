"""Uses SQLAlchemy with its defaults and the driver named in the argument, and prints what it sees."""

import io
import sys

import sqlalchemy as sa

engine = sa.create_engine(f"postgresql+{sys.argv[1]}://", pool_pre_ping=True)
metadata = sa.MetaData()
events = sa.Table(
    "events",
    metadata,
    sa.Column("Stream", sa.Text, primary_key=True),
    sa.Column("version", sa.BigInteger, primary_key=True),
    sa.Column("payload", sa.LargeBinary, nullable=False),
    schema="app",
)
stream, version = events.c.Stream, events.c.version


def rows(name, *versions):
    return [{"Stream": name, "version": version, "payload": b"\x00%d" % version} for version in versions]


def show_catalog():
    inspector = sa.inspect(engine)
    print([name for name in inspector.get_schema_names() if name != "information_schema"])
    print(inspector.default_schema_name, inspector.has_schema("app"))
    print(inspector.get_table_names(), inspector.get_table_names("app"), inspector.get_view_names())
    print(inspector.has_table("consensus"), inspector.has_table("events"), inspector.has_table("events", "app"))


with engine.begin() as connection:
    connection.execute(sa.schema.CreateSchema("app", if_not_exists=True))
metadata.create_all(engine)
metadata.create_all(engine)
show_catalog()

with engine.begin() as connection:
    connection.execute(events.insert(), rows("a", 0, 1, 2) + rows("ab", 0) + rows("b", 0))
    try:
        with connection.begin_nested():
            connection.execute(events.insert(), rows("a", 3, 1))
    except sa.exc.IntegrityError as error:
        print("duplicate", error.orig.diag.schema_name, error.orig.diag.table_name, error.orig.diag.constraint_name)
    with connection.begin_nested():
        print(connection.execute(events.insert().returning(version), rows("b", 1)).all())

with engine.connect() as connection:
    connection.execute(events.insert(), rows("rolled back", 0))

with engine.connect().execution_options(isolation_level="SERIALIZABLE") as connection:
    print(connection.get_isolation_level())
    print(connection.execute(events.delete().where(stream == "a", version < 1)).rowcount)
    connection.commit()

if sys.argv[1] == "psycopg2":
    with engine.connect() as connection, connection.connection.cursor() as cursor:
        cursor.copy_from(io.StringIO("copied\t0\tdata\n"), "consensus")
        cursor.copy_to(sys.stdout, "consensus")

with engine.connect().execution_options(postgresql_readonly=True, postgresql_deferrable=True) as connection:
    for query in [
        sa.select(events).order_by(stream, version),
        sa.select(events).where(stream == "a").order_by(version.desc()).limit(1),
        sa.select(sa.func.count()).select_from(events).where(stream.like("a%")),
        sa.select(stream, sa.func.max(version).label("head")).group_by(stream).order_by(stream),
        sa.select(sa.func.coalesce(sa.func.max(version), -1)).where(stream == "none"),
        sa.select(stream).where(stream.in_(["ab", *map(str, range(300))])),
        sa.select(stream).where(stream == sa.any_(sa.literal(["ab", "none"], sa.ARRAY(sa.Text)))),
    ]:
        print(connection.execute(query).all())

metadata.drop_all(engine)
show_catalog()
