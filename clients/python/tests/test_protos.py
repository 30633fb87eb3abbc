"""Checks that the generated modules of `quoral.v1` match the .proto files.

The test compares what the modules describe, not their text, because that depends on the compiler's release.
"""

from __future__ import annotations

import os
import pathlib
import tempfile
import unittest

from google.protobuf import descriptor_pb2

from quoral.v1 import cluster_pb2, failure_pb2, feed_pb2, history_pb2, index_pb2, kv_pb2, users_pb2

ROOT = pathlib.Path(__file__).resolve().parents[3]


class GeneratedModulesTest(unittest.TestCase):
    def test_are_up_to_date(self) -> None:
        try:
            from grpc_tools import protoc
        except ImportError:
            if os.environ.get("QUORAL_REQUIRE_PYTHON") == "1":
                raise
            raise unittest.SkipTest("grpcio-tools is not installed") from None
        with tempfile.TemporaryDirectory() as folder:
            out = pathlib.Path(folder) / "set"
            stems = "kv", "cluster", "failure", "users", "feed", "index", "history"
            files = [f"quoral/v1/{stem}.proto" for stem in stems]
            self.assertEqual(
                protoc.main(["protoc", f"-I{ROOT / 'proto'}", f"--descriptor_set_out={out}", *files]), 0
            )
            expected = descriptor_pb2.FileDescriptorSet.FromString(out.read_bytes())
        self.assertEqual(len(expected.file), 7)
        modules = kv_pb2, cluster_pb2, failure_pb2, users_pb2, feed_pb2, index_pb2, history_pb2
        for file in expected.file:
            module = {m.DESCRIPTOR.name: m for m in modules}[file.name]
            found = descriptor_pb2.FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
            for description in (file, found):
                for message in description.message_type:
                    for field in message.field:
                        field.ClearField("json_name")
            self.assertEqual(found, file, f"{file.name}: run clients/python/generate.py")
            stub = pathlib.Path(str(module.__file__)).with_suffix(".pyi").read_text()
            names = {message.name for message in file.message_type}
            names |= {field.name for message in file.message_type for field in message.field}
            missing = [name for name in sorted(names) if name not in stub]
            self.assertEqual(missing, [], "the type hints are old: run clients/python/generate.py")


if __name__ == "__main__":
    unittest.main()
