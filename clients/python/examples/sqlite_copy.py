"""Keeps a copy of a keyspace in SQLite, until it is stopped.

    quoral keyspace create carts --feed
    python sqlite_copy.py carts carts.db --endpoints 127.0.0.1:7400,127.0.0.1:7410
    sqlite3 carts.db 'SELECT key, value FROM live'

The view `live` has a row for each value that has not expired, so a key with siblings has several. Keys and values are
BLOBs: compare them with CAST('text' AS BLOB). The copy has each write that was acknowledged before `mark_ms` in the
table `progress`. That is NULL while the copy is being built.

Nodes and this program may be killed at any time, because changes and their cursor are stored in one transaction.
For a secure cluster set QUORAL_CA_FILE and QUORAL_TOKEN.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sqlite3
import sys
import time

import quoral

SCHEMA = """
-- Readers don't block the copy. A power cut may undo the last transactions, but their cursors too.
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
CREATE TABLE IF NOT EXISTS progress (id INTEGER PRIMARY KEY, keyspace TEXT, cursor BLOB, mark_ms INTEGER);
CREATE TABLE IF NOT EXISTS siblings (key BLOB, sort BLOB, value BLOB, stamp INTEGER, expires_at_ms INTEGER);
CREATE INDEX IF NOT EXISTS by_key ON siblings (key, sort);
CREATE INDEX IF NOT EXISTS by_expiry ON siblings (expires_at_ms) WHERE expires_at_ms IS NOT NULL;
CREATE VIEW IF NOT EXISTS live AS SELECT * FROM siblings
    WHERE expires_at_ms IS NULL OR expires_at_ms > (julianday('now') - julianday('1970-01-01')) * 86400000;
"""


def stored_cursor(db: sqlite3.Connection, keyspace: str) -> bytes | None:
    """Prepares the file, and returns where its copy has stopped."""
    db.executescript(SCHEMA)
    row = db.execute("SELECT keyspace, cursor FROM progress").fetchone()
    if row and row[0] != keyspace:
        sys.exit(f"the file has a copy of {row[0]!r}: use another file for {keyspace!r}")
    return row[1] if row else None


def store(db: sqlite3.Connection, page: quoral.WatchPage, previous_cursor: bytes | None) -> None:
    if not db.execute("UPDATE progress SET cursor = ? WHERE cursor IS ?", (page.cursor, previous_cursor)).rowcount:
        sys.exit("another program keeps this copy")
    for change in page.changes:
        db.execute("DELETE FROM siblings WHERE key = ? AND sort = ?", (change.key, change.sort))
        rows = [(change.key, change.sort, one.value, one.stamp, one.expires_at_ms or None) for one in change.siblings]
        db.executemany("INSERT INTO siblings VALUES (?, ?, ?, ?, ?)", rows)
    if page.mark_ms is not None:
        db.execute("UPDATE progress SET mark_ms = ?", (page.mark_ms,))
        # Expiry makes no change, so nothing else would remove these rows.
        db.execute("DELETE FROM siblings WHERE expires_at_ms <= ?", (page.mark_ms,))


def follow(client: quoral.Client, db: sqlite3.Connection, keyspace: str, cursor: bytes | None) -> None:
    """Goes on from the cursor. Without one it builds the copy anew."""
    with client.watch(keyspace=keyspace, begin="start", cursor=cursor, retry_for=None) as pages:
        for page in pages:
            with db:
                if cursor is None:
                    # A scan does not name the keys that were deleted during a gap.
                    db.execute("DELETE FROM siblings")
                    db.execute("REPLACE INTO progress VALUES (1, ?, NULL, NULL)", (keyspace,))
                store(db, page, cursor)
            cursor = page.cursor


def keep_copy(client: quoral.Client, db: sqlite3.Connection, keyspace: str) -> None:
    cursor = stored_cursor(db, keyspace)
    while True:
        try:
            follow(client, db, keyspace, cursor)
        except quoral.FeedGap as gap:
            print(f"building the copy anew: {gap}", file=sys.stderr)
            cursor = None
        except (quoral.Unavailable, quoral.Overloaded) as error:
            # With `retry_for=None` this happens only before the first page, so the cursor is still right.
            print(f"waiting for the cluster: {error}", file=sys.stderr)
        time.sleep(1)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("keyspace", help="a keyspace with a feed")
    parser.add_argument("file", help="the SQLite database, which is made if it is missing")
    parser.add_argument("--endpoints", default=os.environ.get("QUORAL_ENDPOINTS", "127.0.0.1:7400"))
    args = parser.parse_args()
    try:
        with quoral.Client(args.endpoints, credentials_from_env=True) as client:
            with contextlib.closing(sqlite3.connect(args.file, timeout=60)) as db:
                keep_copy(client, db, args.keyspace)
    except quoral.QuoralError as error:
        sys.exit(str(error))
    except sqlite3.Error as error:
        sys.exit(f"{args.file}: {error}")
    except KeyboardInterrupt:
        pass


if __name__ == "__main__":
    main()
