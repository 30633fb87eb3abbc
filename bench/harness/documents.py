"""The event `json`: the space that ordinary JSON documents take in tables.

The documents are sessions and shopping carts. As in a real shop, ids and tokens are random, while field names,
browsers and the products of a catalogue repeat.
"""

from __future__ import annotations

import json
import random
import time
import uuid
from collections.abc import Callable

from . import files
from .cluster import output
from .run import Run

Document = dict[str, object]
NAMES = "anna ben carla david elif farid grace hiro ines jonas kavya liam maria noah olga pedro rosa sven wei".split()
WORDS = """adjustable backpack bamboo black blanket blue bottle cable ceramic chair charger classic coffee compact
cotton desk folding garden glass green grinder headphones jacket kettle kids kitchen knife lamp large leather linen mat
mug notebook organic outdoor pan pillow portable red running set shirt shoes slim socks speaker steel tea tent towel
travel vintage wallet waterproof white wireless wooden wool yoga""".split()
CITIES = "Amsterdam Austin Berlin Bristol Chicago Dublin Graz Lisbon Lyon Madrid Milan Osaka Porto Toronto".split()


class Shop:
    def __init__(self) -> None:
        self.random = random.Random(1)
        self.products = [self.product() for _ in range(20_000)]

    def id(self) -> str:
        return str(uuid.UUID(int=self.random.getrandbits(128), version=4))

    def time(self) -> str:
        return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(1_750_000_000 + self.random.randrange(90 * 86_400)))

    def product(self) -> Document:
        return {
            "sku": f"SKU-{self.random.randrange(10**7):07}",
            "name": " ".join(self.random.sample(WORDS, self.random.randint(2, 4))).title(),
            "price": self.random.randrange(99, 20_000) / 100,
        }

    def session(self) -> Document:
        return {
            "user_id": self.random.randrange(10**7),
            "csrf_token": self.random.randbytes(16).hex(),
            "ip": ".".join(map(str, self.random.randbytes(4))),
            "browser": f"{self.random.choice(['Chrome', 'Safari', 'Firefox', 'Edge'])}/{self.random.randint(110, 140)}",
            "locale": self.random.choice(["en-US", "en-GB", "de-DE", "fr-FR", "es-ES", "ja-JP"]),
            "last_seen": self.time(),
            "page_views": self.random.randint(1, 200),
            "remember_me": self.random.random() < 0.5,
        }

    def cart(self) -> Document:
        name = self.random.choice(NAMES)
        products = self.random.sample(self.products, self.random.randint(1, 11))
        return {
            "customer": {
                "id": self.id(),
                "name": name.title(),
                "email": f"{name}{self.random.randrange(9999)}@example.com",
            },
            "status": self.random.choice(["open", "checkout", "abandoned"]),
            "currency": self.random.choice(["EUR", "USD", "GBP"]),
            "items": [{**item, "quantity": self.random.randint(1, 4), "added_at": self.time()} for item in products],
            "shipping": {
                "street": f"{self.random.randint(1, 300)} {self.random.choice(WORDS).title()} Street",
                "city": self.random.choice(CITIES),
                "postal_code": f"{self.random.randrange(10**5):05}",
            },
            "coupon": self.random.randbytes(4).hex().upper() if self.random.random() < 0.2 else None,
            "updated_at": self.time(),
        }


def weigh(run: Run, kind: str, document: Callable[[Shop], Document], count: int) -> None:
    shop = Shop()
    rows = {f"{kind}:{shop.id()}": json.dumps(document(shop), separators=(",", ":")) for _ in range(count)}
    value_bytes = sum(map(len, rows.values()))
    raw_bytes = value_bytes + sum(map(len, rows))
    for binary in run.binaries:
        with run.cluster(binary, 1) as cluster:
            source = cluster.folder / "rows.ndjson"
            source.write_text("".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in rows.items()))
            cluster.start_all()
            output(cluster.command("load", source, "--concurrency", 512))
            dump_bytes = len(output(cluster.command("dump")))
            # In the middle of a merge, rows are stored twice.
            cluster.settle(60)
            # A clean stop moves all writes from the commit log into tables, whose names are numbers.
            cluster.stop_all()
            found = files.sizes(cluster.data(1) / "storage" / "db")
            tables = sum(size for path, size in found.items() if path.name.isdigit())
            print(
                f"=> {count} {kind}s of {value_bytes // count} bytes, {binary}: tables {tables / 1e6:.1f} MB, "
                f"{tables / dump_bytes:.2f} of the dump, {tables / raw_bytes:.2f} of the keys and values"
            )


def measure(run: Run) -> None:
    weigh(run, "session", Shop.session, run.keys)
    weigh(run, "cart", Shop.cart, max(run.keys // 4, 1))
