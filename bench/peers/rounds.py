"""Interleaved rounds: the brokers take turns, in an order that alternates."""

import sys
from collections.abc import Callable, Mapping

from parts import Figures
from table import Results


def measure(results: Results, turns: Mapping[str, Callable[[], Figures]], rounds: int) -> None:
    names = list(turns)
    for number in range(1, rounds + 1):
        for name in names if number % 2 else reversed(names):
            for figure, value in turns[name]():
                results.setdefault(figure, {}).setdefault(name, {})[number] = value
                print(f"{figure.name}, round {number}, {name}: {value:,.2f}", file=sys.stderr)
