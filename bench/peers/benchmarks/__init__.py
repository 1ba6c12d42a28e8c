"""The benchmarks of `bench/peers/measure`. Each is a module with a docstring and a `main` function."""

import importlib
import pkgutil

NAMES = [module.name for module in pkgutil.iter_modules(__path__)]


def run(name: str) -> None:
    importlib.import_module(f"{__name__}.{name}").main()
