"""The modules of the package import each other in one direction, also where they only need a type."""

import ast
import graphlib
import pathlib
import unittest
from collections.abc import Iterator

PACKAGE = pathlib.Path(__file__).resolve().parents[1] / "src" / "quoral"


def imported_by(file: pathlib.Path) -> Iterator[str]:
    for node in ast.walk(ast.parse(file.read_bytes())):
        if isinstance(node, ast.ImportFrom) and node.level == 1:
            yield from [node.module] if node.module else (alias.name for alias in node.names)


class ImportsTest(unittest.TestCase):
    def test_there_is_no_circle(self) -> None:
        imports = {file.stem: set(imported_by(file)) for file in PACKAGE.glob("*.py")}
        self.assertLessEqual({"_core", "errors"}, imports["client"])
        # This raises an error that names the modules of a circle.
        graphlib.TopologicalSorter(imports).prepare()
