"""A tracker that writes metrics to a SQLite file."""

import sqlite3

from fedjob.results.trackers.plugin import Mark, Tracker

SCHEMA = """
CREATE TABLE IF NOT EXISTS points (key, site, name, step, value);
CREATE TABLE IF NOT EXISTS marks (key, site, stream, points, time_ms, PRIMARY KEY (key, site, stream));
"""


class SqliteTracker(Tracker):
    def __init__(self, settings):
        super().__init__(settings)
        self.where = settings.address or f"{settings.project}.db"
        self.database = sqlite3.connect(self.where)
        self.database.executescript(SCHEMA)

    def write(self, run, stream, points, mark):
        key = self.settings.key
        rows = [(key, run, point.name, point.step, point.value) for point in points]
        with self.database:  # one transaction, so that a crash neither loses nor repeats a point
            self.database.executemany("INSERT INTO points VALUES (?, ?, ?, ?, ?)", rows)
            self.database.execute("REPLACE INTO marks VALUES (?, ?, ?, ?, ?)", (key, run, stream, *mark))

    def mark(self, run, stream):
        query = "SELECT points, time_ms FROM marks WHERE (key, site, stream) = (?, ?, ?)"
        row = self.database.execute(query, (self.settings.key, run, stream)).fetchone()
        return Mark(*row) if row else Mark()

    def close(self):
        self.database.close()
