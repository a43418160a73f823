"""Prints the rows of a database that Debezium has copied, as psql -At does: rows.py CATALOG TOPIC [QUERY].

pyiceberg reads the table of latest rows. If there is a query, DuckDB runs it on the files of both tables.
"""
import sys

import duckdb
from pyiceberg.catalog import load_catalog

uri, topic, *query = sys.argv[1:]
catalog = load_catalog("chronik", type="rest", uri=uri)
columns = ["id", "name", "version", "notes"]


def with_duckdb(sql: str) -> list[dict[str, object]]:
    db = duckdb.connect()
    db.sql("ATTACH ':memory:' AS lake")
    for namespace in "topics", "latest":
        tasks = catalog.load_table((namespace, topic)).scan().plan_files()
        files = [task.file.file_path.removeprefix("file://") for task in tasks]
        db.sql(f"CREATE SCHEMA lake.{namespace}")
        db.sql(f'CREATE TABLE lake.{namespace}."{topic}" AS FROM read_parquet($files, union_by_name = true)', params={"files": files})
    return db.sql(sql).to_arrow_table().to_pylist()


def with_pyiceberg() -> list[dict[str, object]]:
    return [row["after"] for row in catalog.load_table(("latest", topic)).scan().to_arrow().to_pylist()]


for row in with_duckdb(query[0]) if query else with_pyiceberg():
    print("|".join("" if row[c] is None else str(row[c]) for c in columns))
