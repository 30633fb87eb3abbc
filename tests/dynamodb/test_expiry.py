"""Time to live. To show that an item stays, a test waits until other items that were due no earlier are gone."""

import time

from nodes import wait_until
from tables import Table

YEAR = 365 * 86_400


def now():
    return int(time.time())


def wait_for_sweeps(table, ends):
    """Waits until items that end at this time are gone. They are so many that each node deletes some."""
    table.write_batches({"pk": f"marker {number}", "ends": ends, "marker": True} for number in range(20))
    wait_until(lambda: not table.items(FilterExpression="attribute_exists(marker)"))


def test_enabling_reaches_old_items_and_spares_those_that_are_not_due(table):
    kept = {"future": now() + YEAR, "ancient": now() - 6 * YEAR, "text": str(now()), "milliseconds": now() * 1000}
    due = {"recent": now() - 1, "old": now() - 4 * YEAR}
    table.write_batches({"pk": name, "ends": ends} for name, ends in (kept | due).items())
    table.put(pk="without")
    table.set_ttl(True)
    description = table.describe_time_to_live()["TimeToLiveDescription"]
    assert description == {"TimeToLiveStatus": "ENABLED", "AttributeName": "ends"}
    wait_until(lambda: not any(table.get(pk=name) for name in due))
    wait_for_sweeps(table, now())
    assert {item["pk"] for item in table.items()} == {*kept, "without"}


def test_a_renewal_saves_an_item(table):
    table.set_ttl(True)
    ends = now() + 2
    table.write_batches({"pk": name, "ends": ends} for name in ("renewed", "for ever"))
    table.write_batches([{"pk": "renewed", "ends": ends + YEAR}, {"pk": "for ever"}])
    wait_for_sweeps(table, ends)
    assert {item["pk"] for item in table.items()} == {"renewed", "for ever"}


def test_disabling_saves_the_items(table, clients):
    witness = Table(clients).create()
    witness.set_ttl(True)

    def disable_before_the_item_is_due():
        table.set_ttl(True)
        ends = now() + 2
        table.put(pk="saved", ends=ends)
        table.set_ttl(False)
        for _ in clients:
            assert table.describe_time_to_live()["TimeToLiveDescription"] == {"TimeToLiveStatus": "DISABLED"}
        # A busy machine may be too late, and then tries again.
        return ends if now() < ends else None

    wait_for_sweeps(witness, wait_until(disable_before_the_item_is_due))
    assert table.get(pk="saved")
