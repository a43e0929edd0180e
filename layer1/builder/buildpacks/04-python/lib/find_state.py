"""Prints a global variable that a function of the app in the current directory changes, if there is one.

Each worker process would have its own copy of it, so a visitor's data would appear and disappear between requests.
"""

import ast
import os
from collections.abc import Iterator
from pathlib import Path

SKIPPED_DIRECTORIES = {"node_modules", "site-packages", "tests", "migrations"}
CONTAINER_TYPES = {"list", "dict", "set", "defaultdict", "OrderedDict", "Counter", "deque"}
MUTATORS = {"append", "appendleft", "extend", "insert", "add", "update", "setdefault", "pop", "remove", "clear"}


def parse_modules() -> Iterator[ast.Module]:
    for directory, subdirectories, files in os.walk("."):
        subdirectories[:] = [name for name in subdirectories if name[0] != "." and name not in SKIPPED_DIRECTORIES]
        for name in files:
            path = Path(directory, name)
            if path.suffix == ".py" and path.is_file():
                try:
                    yield ast.parse(path.read_bytes())
                except (OSError, SyntaxError, ValueError, RecursionError):
                    continue


def last_name(node: ast.AST) -> str:
    """Returns `items` for `items`, `store.items` and `items[0]`."""
    if isinstance(node, ast.Subscript):
        return last_name(node.value)
    if isinstance(node, ast.Attribute):
        return node.attr
    return node.id if isinstance(node, ast.Name) else ""


def is_container(value: ast.AST | None) -> bool:
    if isinstance(value, ast.Call):
        return last_name(value.func) in CONTAINER_TYPES
    return isinstance(value, ast.List | ast.Dict | ast.Set | ast.ListComp | ast.DictComp)


def global_containers(module: ast.Module) -> Iterator[str]:
    for statement in module.body:
        if isinstance(statement, ast.Assign) and is_container(statement.value):
            yield from map(last_name, statement.targets)
        elif isinstance(statement, ast.AnnAssign) and is_container(statement.value):
            yield last_name(statement.target)


def function_nodes(module: ast.Module) -> Iterator[ast.AST]:
    for node in ast.walk(module):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield from ast.walk(node)


def find_state() -> str:
    containers: set[str] = set()
    changed = set()
    for module in parse_modules():
        containers.update(global_containers(module))
        for node in function_nodes(module):
            if isinstance(node, ast.Global):
                return node.names[0]
            if isinstance(node, ast.Subscript) and not isinstance(node.ctx, ast.Load):
                changed.add(last_name(node))
            elif isinstance(node, ast.Attribute) and node.attr in MUTATORS:
                changed.add(last_name(node.value))
    return min(containers & changed - {""}, default="")


if __name__ == "__main__":
    print(find_state())
