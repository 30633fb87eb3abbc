"""Reads the stream of a table."""

import functools
import itertools

from nodes import NODES


def specification(view="NEW_AND_OLD_IMAGES"):
    """The parameter that switches a stream on, or off if there is no view."""
    return {
        "StreamSpecification": {"StreamEnabled": True, "StreamViewType": view} if view else {"StreamEnabled": False}
    }


def sequence_number(record):
    return record["dynamodb"]["SequenceNumber"]


class Stream:
    """The latest stream of a table. Each request goes to the next node."""

    def __init__(self, cluster, table, nodes=range(NODES), **options):
        self.arn = table.describe_table()["Table"]["LatestStreamArn"]
        self.clients = itertools.cycle([cluster.client(node, service="dynamodbstreams", **options) for node in nodes])

    def __getattr__(self, operation):
        return getattr(next(self.clients), operation)

    def describe(self, **parameters):
        return self.describe_stream(StreamArn=self.arn, **parameters)["StreamDescription"]

    @functools.cached_property
    def shards(self):
        return [shard["ShardId"] for shard in self.describe()["Shards"]]

    def iterator(self, shard, kind="TRIM_HORIZON", **parameters):
        answer = self.get_shard_iterator(StreamArn=self.arn, ShardId=shard, ShardIteratorType=kind, **parameters)
        return answer["ShardIterator"]

    def follow(self, iterator, **parameters):
        """Reads until an answer is empty or the shard ends. Returns the records and the next iterator."""
        records = []
        while iterator:
            page = self.get_records(ShardIterator=iterator, **parameters)
            records += page["Records"]
            iterator = page.get("NextShardIterator")
            if not page["Records"]:
                break
        return records, iterator

    def of_shard(self, shard, kind="TRIM_HORIZON", **parameters):
        return self.follow(self.iterator(shard, kind, **parameters))[0]

    def records(self, kind="TRIM_HORIZON", **parameters):
        return [record for shard in self.shards for record in self.of_shard(shard, kind, **parameters)]

    def keys(self, kind="TRIM_HORIZON", **parameters):
        return sorted(record["dynamodb"]["Keys"]["pk"]["S"] for record in self.records(kind, **parameters))

    def has_ended(self):
        ranges = [shard["SequenceNumberRange"] for shard in self.describe()["Shards"]]
        is_read = all(self.follow(self.iterator(shard))[1] is None for shard in self.shards)
        is_closed = all("EndingSequenceNumber" in each for each in ranges)
        return self.describe()["StreamStatus"] == "DISABLED" and is_closed and is_read
