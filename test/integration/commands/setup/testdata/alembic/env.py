# The connection comes from libpq's variables. The test writes filters.py.
import sqlalchemy as sa
from alembic import context

from filters import include_name, include_object

metadata = sa.MetaData()
sa.Table(
    "outbox",
    metadata,
    sa.Column("id", sa.Uuid, primary_key=True),
    sa.Column("aggregatetype", sa.String(255), nullable=False),
    sa.Column("aggregateid", sa.String(255), nullable=False),
    sa.Column("type", sa.String(255), nullable=False),
    sa.Column("payload", sa.JSON),
)

with sa.create_engine("postgresql+psycopg://").connect() as connection:
    context.configure(
        connection=connection,
        target_metadata=metadata,
        include_schemas=True,
        include_name=include_name,
        include_object=include_object,
    )
    with context.begin_transaction():
        context.run_migrations()
