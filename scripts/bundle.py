#!/usr/bin/env python3
"""Generates the single file `apus.py` from the Python package: `python3 scripts/bundle.py OUTPUT`.

The file has every module that `apus/__init__.py` imports, directly or not, in one namespace. So those modules import each
other only as `from apus.MODULE import NAME`, and no two of them define the same top-level name.
"""

from __future__ import annotations

import argparse
import ast
import builtins
import pathlib
import re
import sys

ROOT = pathlib.Path(__file__).resolve().parents[1] / "Sources/Clients/python"
NOTICE = "# Generated from the package `apus` by scripts/bundle.py. Do not edit.\n"
#: `python apus.py worker ...` runs the package's command line, if the package is next to the file.
MAIN = """if __name__ == "__main__":
    sys.exit(importlib.import_module("apus.__main__").main())
"""


class Module:
    def __init__(self, name: str) -> None:
        self.name = name
        path = ROOT.joinpath(*name.split("."))
        self.path = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
        self.source = self.path.read_text(encoding="utf-8")
        self.tree = ast.parse(self.source)

    def dependencies(self, *, is_eager: bool) -> list[str]:
        """Returns the package's modules that this module imports. With `is_eager`, imports inside functions are left out."""
        functions = [node for node in ast.walk(self.tree) if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)) and not is_eager]
        statements = [*self.tree.body, *(inner for function in functions for inner in ast.walk(function))]
        for node in statements:
            if (
                isinstance(node, ast.Import)
                and any(is_in_package(alias.name) for alias in node.names)
                or isinstance(node, ast.ImportFrom)
                and (node.level or is_in_package(node.module) and ROOT.joinpath(*f"{node.module}".split(".")).is_dir())
            ):
                sys.exit(f"{self.path}:{node.lineno}: a module of the single file must import as `from apus.MODULE import NAME`")
        return [f"{node.module}" for node in statements if isinstance(node, ast.ImportFrom) and is_in_package(node.module)]

    def standard_imports(self) -> list[ast.Import | ast.ImportFrom]:
        """Returns the module's top-level imports from the standard library."""
        return [
            node
            for node in self.tree.body
            if isinstance(node, ast.Import) or isinstance(node, ast.ImportFrom) and not is_in_package(node.module) and node.module != "__future__"
        ]

    def defined_names(self) -> set[str]:
        """Returns the names that the module defines at the top level."""
        defined = {node.name for node in self.tree.body if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef))}
        assigned = [inner for node in self.tree.body if isinstance(node, (ast.Assign, ast.AnnAssign)) for inner in ast.walk(node)]
        return defined | {node.id for node in assigned if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}

    def body(self, bundled: set[str]) -> str:
        """Returns the module's source without its docstring, its top-level imports, and imports of bundled modules."""
        dropped: list[ast.stmt] = [self.tree.body[0], *(node for node in self.tree.body if isinstance(node, (ast.Import, ast.ImportFrom)))]
        for node in ast.walk(self.tree):
            if isinstance(node, ast.ImportFrom) and node.module in bundled:
                if any(alias.asname not in (None, alias.name) for alias in node.names):
                    sys.exit(f"{self.path}:{node.lineno}: a module of the single file cannot rename what it imports from another")
                dropped.append(node)
        dropped += [node for node in self.tree.body if isinstance(node, ast.If) and all(inner in dropped for inner in node.body)]
        numbers = {number for node in dropped for number in range(node.lineno, (node.end_lineno or 0) + 1)}
        text = "".join(line for number, line in enumerate(self.source.splitlines(keepends=True), 1) if number not in numbers)
        return re.sub(r"\n{4,}", "\n\n\n", text).strip("\n")


def is_in_package(module: str | None) -> bool:
    return f"{module}".partition(".")[0] == "apus"


def load_modules() -> list[Module]:
    """Returns the modules to bundle, each after its top-level dependencies. The package itself comes last."""
    loaded: dict[str, Module] = {}

    def load(name: str) -> None:
        if name not in loaded:
            module = Module(name)
            for dependency in module.dependencies(is_eager=True):
                load(dependency)
            loaded[name] = module

    load("apus")
    while missing := [name for module in loaded.values() for name in module.dependencies(is_eager=False) if name not in loaded]:
        load(missing[0])
    return sorted(loaded.values(), key=lambda module: module.name == "apus")


def generate() -> str:
    modules = load_modules()
    imports = [node for module in modules for node in module.standard_imports()]
    owners = dict.fromkeys(dir(builtins), "Python")
    owners |= {(alias.asname or alias.name).partition(".")[0]: "an import" for node in imports for alias in node.names}
    for module in modules:
        for name in sorted(module.defined_names()):
            if owners.setdefault(name, module.name) != module.name:
                sys.exit(f"{module.path}: {name} is also defined by {owners[name]}, and the single file has one namespace: rename it")
    header = "\n".join(sorted({"import sys", *map(ast.unparse, imports)}))
    parts = [f'{NOTICE}"""{ast.get_docstring(modules[-1].tree, clean=False)}"""\n\nfrom __future__ import annotations\n\n{header}']
    parts += [f"# {module.path.relative_to(ROOT)}\n\n{module.body({each.name for each in modules})}" for module in modules]
    return "\n\n\n".join([*parts, MAIN])


def main() -> int:
    parser = argparse.ArgumentParser(description="Writes the Python library as a single file that a project can copy.")
    parser.add_argument("output", metavar="OUTPUT", type=pathlib.Path, help="the file to write, such as my-project/apus.py")
    output = parser.parse_args().output
    try:
        output.write_text(generate(), encoding="utf-8")
    except OSError as error:
        parser.error(f"cannot write {output}: {error.strerror}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
