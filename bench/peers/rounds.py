"""Interleaved rounds: the brokers take turns, in an order that alternates."""

import sys
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from parts import Figures
from table import Figure, Results

# More steal time than this spoils a turn.
STEAL_MAX = 0.05

Turns = Mapping[str, Callable[[], Figures]]


def in_order(turns: Turns, number: int) -> list[str]:
    return list(turns)[:: 1 if number % 2 else -1]


def record(results: Results, name: str, number: int, figures: Iterable[tuple[Figure, float]]) -> None:
    for figure, value in figures:
        results.setdefault(figure, {}).setdefault(name, {})[number] = value
        print(f"{figure.name}, round {number}, {name}: {value:,.2f}", file=sys.stderr)


def measure(results: Results, turns: Turns, rounds: int) -> None:
    for number in range(1, rounds + 1):
        for name in in_order(turns, number):
            record(results, name, number, turns[name]())


def machine_ticks() -> tuple[int, int]:
    """The time of all CPUs so far, and the steal time in it."""
    ticks = [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]
    return sum(ticks), ticks[7]


def round_without_steal(results: Results, turns: Turns, number: int, settle: Callable[[], None]) -> bool:
    """Runs one round, and returns whether it counts. Steal time in one turn discards all, so that each ratio has both sides."""
    found = {}
    for name in in_order(turns, number):
        settle()
        total_before, steal_before = machine_ticks()
        found[name] = list(turns[name]())
        total, steal = machine_ticks()
        if steal - steal_before > STEAL_MAX * (total - total_before):
            return False
    for name, figures in found.items():
        record(results, name, number, figures)
    return True
