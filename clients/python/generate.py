"""Generates the modules of `src/quoral/v1` from the repository's .proto files. Run it when one of them has
changed:

    pip install 'grpcio-tools==1.62.3' 'setuptools<80'
    python clients/python/generate.py

The generated modules are checked in, so that `pip install ./clients/python` needs no compiler for .proto
files. Generated code works with the protobuf release of its compiler and with later ones. So the compiler
must be old: the code of this one works with protobuf 4.25 and later. `tests/test_protos.py` fails when the
modules don't match the .proto files. The protocol between nodes is left out, because clients don't use it.
"""

import pathlib

import grpc_tools
from grpc_tools import protoc

HERE = pathlib.Path(__file__).resolve().parent
PROTO = HERE.parent.parent / "proto"
NAMES = ("kv", "cluster", "failure", "users", "feed", "index", "history")


def main() -> None:
    google = pathlib.Path(grpc_tools.__file__).parent / "_proto"
    out = HERE / "src"
    files = [f"quoral/v1/{name}.proto" for name in NAMES]
    outs = [f"--{kind}_out={out}" for kind in ("python", "pyi", "grpc_python")]
    code = protoc.main(["protoc", f"-I{PROTO}", f"-I{google}", *outs, *files])
    if code != 0:
        raise SystemExit(f"protoc failed with {code}")
    # This file defines no service, so the module for its calls is empty.
    (out / "quoral/v1/failure_pb2_grpc.py").unlink()


if __name__ == "__main__":
    main()
