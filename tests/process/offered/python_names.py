"""Prints the public names and signatures of the package `quoral`, one fact on each line.

The generated modules in `quoral.v1` are left out, because they follow from the protobuf files. Annotations are
printed as the source has them, so the facts are the same with each version of Python.
"""

from __future__ import annotations

import ast
import dataclasses
import dis
import enum
import importlib
import inspect
import pkgutil
from collections.abc import Callable, Iterator
from types import ModuleType

import quoral

#: The special methods that programs use through syntax.
SPECIAL = {"__init__", "__enter__", "__exit__", "__aenter__", "__aexit__", "__iter__", "__aiter__"}


def annotation(written: object) -> str:
    return "" if written is inspect.Parameter.empty else str(written).strip("'")


def of_function(path: str, function: Callable[..., object]) -> Iterator[str]:
    signature = inspect.signature(function)
    kind = "async def" if inspect.iscoroutinefunction(function) else "def"
    yield f"{path}: {kind} -> {annotation(signature.return_annotation)}"
    required = []
    parameters = [parameter for parameter in signature.parameters.values() if parameter.name != "self"]
    for position, parameter in enumerate(parameters, 1):
        if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
            yield f"{path}: {parameter.kind.description}"
            continue
        name = f"{path}({parameter.name})"
        yield f"{name}: {annotation(parameter.annotation)}"
        if parameter.kind != parameter.KEYWORD_ONLY:
            yield f"{name}: position {position}"
        if parameter.kind == parameter.POSITIONAL_ONLY:
            yield f"{name}: no keyword"
        if parameter.default is parameter.empty:
            required.append(parameter.name)
        elif not dataclasses.is_dataclass(parameter.default):
            yield f"{name}: default {parameter.default!r}"
    yield f"{path}: requires [{', '.join(sorted(required))}]"


def of_class(path: str, cls: type) -> Iterator[str]:
    yield from (f"{path}: is a {base.__name__}" for base in cls.__mro__[1:] if is_public(base.__name__))
    if issubclass(cls, enum.Enum):
        yield f"{path}: members {', '.join(f'{member.name} = {member.value!r}' for member in cls)}"
        return
    if dataclasses.is_dataclass(cls):
        yield from (f"{path}.{field.name}: {field.type}" for field in dataclasses.fields(cls))
        yield f"{path}: dataclass"
    own = [base for base in cls.__mro__ if base.__module__.startswith("quoral")]
    for name in {name for base in own for name in vars(base) if is_public(name) or name in SPECIAL}:
        member = inspect.getattr_static(cls, name)
        if isinstance(member, property) and member.fget:
            yield f"{path}.{name}: {annotation(inspect.signature(member.fget).return_annotation)}"
        elif inspect.isroutine(member):
            yield from of_function(f"{path}.{name}", getattr(cls, name))
        elif not dataclasses.is_dataclass(cls):
            yield f"{path}.{name}: attribute"
    # Attributes of instances exist only after `__init__` has stored them.
    for initializer in (vars(base)["__init__"] for base in own if "__init__" in vars(base)):
        stored = (step.argval for step in dis.get_instructions(initializer) if step.opname == "STORE_ATTR")
        yield from (f"{path}.{name}: attribute" for name in stored if is_public(name))


def of_module(module: ModuleType) -> Iterator[str]:
    """Names that belong to other modules are left out, unless `__all__` has them."""
    for name in getattr(module, "__all__", []):
        exported = getattr(module, name)
        yield f"{module.__name__}.{name}: exported"
        if inspect.isclass(exported):
            yield f"{module.__name__}.{name}: is {exported.__module__}.{exported.__name__}"
    for name, cls in inspect.getmembers(module, inspect.isclass):
        if is_public(name) and cls.__module__ == module.__name__:
            yield from of_class(f"{module.__name__}.{name}", cls)
    for statement in ast.parse(inspect.getsource(module)).body:
        if isinstance(statement, (ast.FunctionDef, ast.AsyncFunctionDef)) and is_public(statement.name):
            yield from of_function(f"{module.__name__}.{statement.name}", getattr(module, statement.name))
        elif isinstance(statement, (ast.Assign, ast.AnnAssign)) and statement.value:
            target = statement.targets[0] if isinstance(statement, ast.Assign) else statement.target
            name, value = ast.unparse(target), ast.unparse(statement.value)
            if is_public(name) and not value.startswith("TypeVar"):
                yield f"{module.__name__}.{name} = {value}"


def is_public(name: str) -> bool:
    return not name.startswith("_") and name != "object"


def main() -> None:
    found = pkgutil.iter_modules(quoral.__path__)
    names = [f"quoral.{module.name}" for module in found if is_public(module.name)]
    for name in ["quoral", *names]:
        print(f"{name}: module", *of_module(importlib.import_module(name)), sep="\n")


if __name__ == "__main__":
    main()
