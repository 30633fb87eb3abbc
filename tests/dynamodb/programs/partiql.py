"""PyDynamoDB, also below SQLAlchemy, and awswrangler. They send PartiQL. main.py describes the environment."""

import os

import awswrangler
import pandas
import pydynamodb
import sqlalchemy
from sqlalchemy import orm

ENDPOINT = os.environ["ENDPOINT"]
REGION = os.environ["AWS_REGION"]


def cursors() -> None:
    connection = pydynamodb.connect(endpoint_url=ENDPOINT, region_name=REGION)
    cursor = connection.cursor()
    cursor.execute(
        """CREATE TABLE issues (
               project string PARTITION KEY, id numeric SORT KEY, owner string,
               INDEX by_owner GLOBAL (owner PARTITION KEY) Projection.ProjectionType ALL
           ) BillingMode PAY_PER_REQUEST"""
    )
    insert = "INSERT INTO issues VALUE {'project': ?, 'id': ?, 'owner': ?, 'detail': ?}"
    cursor.executemany(insert, [["db", id, "ada" if id < 2 else "bob", {"tags": [id]}] for id in range(5)])
    cursor.execute("SELECT id, detail.tags[0] FROM issues WHERE project = ? AND id > 2 ORDER BY id DESC", ["db"])
    assert cursor.fetchall() == [(4, 4), (3, 3)]
    cursor.execute("UPDATE issues SET owner = ? WHERE project = 'db' AND id = 0 RETURNING MODIFIED OLD *", ["bob"])
    assert cursor.fetchall() == [("ada",)]

    connection.begin()
    cursor = connection.cursor()
    cursor.execute(insert, ["db", 5, "ada", None])
    cursor.execute("DELETE FROM issues WHERE project = ? AND id = ?", ["db", 1])
    connection.commit()
    cursor = pydynamodb.connect(endpoint_url=ENDPOINT, region_name=REGION).cursor()
    cursor.execute("""SELECT id FROM "issues"."by_owner" WHERE owner IN ['ada', 'eve'] AND detail IS NULL""")
    assert cursor.fetchall() == [(5,)]


class Base(orm.DeclarativeBase):
    pass


class Issue(Base):
    __tablename__ = "issues"
    project: orm.Mapped[str] = orm.mapped_column(primary_key=True)
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    owner: orm.Mapped[str]


def models() -> None:
    url = f"dynamodb://fake:fake@dynamodb.{REGION}.amazonaws.com:443?endpoint_url={ENDPOINT}"
    with orm.Session(sqlalchemy.create_engine(url)) as session:
        session.add(Issue(project="web", id=1, owner="eve"))
        session.commit()
        issue = session.scalars(sqlalchemy.select(Issue).where(Issue.project == "web")).one()
        issue.owner = "ada"
        session.commit()
        assert session.get(Issue, ("web", 1)).owner == "ada"


def frames() -> None:
    # These rows fill more than one page.
    rows = pandas.DataFrame({"project": "big", "id": range(30), "text": "x" * 50_000})
    awswrangler.dynamodb.put_df(rows, "issues")
    awswrangler.dynamodb.execute_statement("UPDATE issues SET text = ? WHERE project = ? AND id = ?", ["", "big", 7])
    awswrangler.dynamodb.execute_statement("DELETE FROM issues WHERE project = ? AND id = ?", ["big", 0])
    found = awswrangler.dynamodb.read_partiql_query("SELECT id FROM issues WHERE project = ?", ["big"])
    assert list(found["id"]) == list(range(1, 30))
    assert list(awswrangler.dynamodb.read_partiql_query("SELECT * FROM issues WHERE text = ''")["id"]) == [7]
    found = awswrangler.dynamodb.read_items("issues", partition_values=["big", "db"], sort_values=[7, 5])
    assert sorted(found["id"]) == [5, 7]


if __name__ == "__main__":
    cursors()
    models()
    frames()
