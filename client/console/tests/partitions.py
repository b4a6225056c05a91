"""Tests that DuckDB, ClickHouse and Spark skip the console's files by time, as the manual says.

`.ci/long spark` runs it.
"""

import datetime
import json
import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

import chdb
import duckdb
from pyspark.sql import SparkSession

PAGE = (Path(__file__).resolve().parents[3] / "docs/guides/spark.md").read_text()
SECTION = PAGE.partition("## Skip files by time")[2]
QUERY = re.search(r"(?s)```sql\n(.*?)```", SECTION)[1]
CANDOR, CONSOLE = os.environ["CANDOR"], os.environ["CANDOR_CONSOLE"]


def in_duckdb(sql):
    return duckdb.connect().execute(f"SET TimeZone = 'UTC'; {sql}").fetchall()


def in_clickhouse(sql):
    # Without a structure, ClickHouse opens any one file to learn the columns.
    columns = "kind Nullable(String), time Nullable(DateTime64(6)), first_day Date, last_day Date"
    sql = sql.replace(".parquet')", f".parquet', Parquet, '{columns}')")
    result = chdb.query(f"{sql} SETTINGS session_timezone = 'UTC'", "JSONCompact")
    return [(kind, int(records)) for kind, records in json.loads(result.data())["data"]]


def in_spark(sql):
    spark = SparkSession.builder.config("spark.sql.session.timeZone", "UTC").getOrCreate()
    return [tuple(row) for row in spark.sql(sql).collect()]


ENGINES = {"DuckDB": in_duckdb, "ClickHouse": in_clickhouse, "Spark": in_spark}


def query(engine, since, until):
    """Runs the manual's query for other days."""
    table = re.search(rf"\| {engine}[^|]*\| (`+)(.*?) ?\1 \|", SECTION)[2]
    sql = QUERY.replace("2026-05-01", str(since)).replace("2026-06-01", str(until))
    return ENGINES[engine](sql.replace("FROM entries", f"FROM {table}"))


class Partitions(unittest.TestCase):
    def test_engines_count_every_record_and_open_no_file_of_other_days(self):
        os.chdir(self.enterClassContext(tempfile.TemporaryDirectory()))
        lines = "\n".join(json.dumps({"decision": f"d{at}", "model": "m"}) for at in range(500))
        subprocess.run([CANDOR, "record", "import", "-"], input=lines, text=True, check=True)
        sql = "SELECT kind, COUNT(*) AS n FROM entries WHERE kind <> '' GROUP BY kind ORDER BY kind"
        command = [CONSOLE, "--entries", "64", "sql", "--all-tenants", "--output", "json", sql]
        rows = map(json.loads, subprocess.check_output(command).splitlines())
        expected = [(row["kind"], row["n"]) for row in rows]
        today, day = datetime.datetime.now(datetime.UTC).date(), datetime.timedelta(days=1)
        for engine in ENGINES:
            with self.subTest(engine):
                self.assertEqual(query(engine, today - day, today + day), expected)

        # An engine that opens one of these files fails.
        for file in Path("candor-console/segments").glob("0*.parquet"):
            file.write_bytes(b"not Parquet any more")
        for engine in ENGINES:
            with self.subTest(engine):
                self.assertEqual(query(engine, today - 9 * day, today - day), [])
                with self.assertRaisesRegex(Exception, "(?i)parquet"):
                    query(engine, today - day, today + day)


if __name__ == "__main__":
    unittest.main()
