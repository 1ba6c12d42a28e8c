"""Interleaved rounds: the brokers take turns, in an order that alternates."""

import sys
from collections.abc import Callable, Mapping
from pathlib import Path

from parts import Figures
from table import Results

# More steal time than this spoils a turn.
STEAL_MAX = 0.05

Turns = Mapping[str, Callable[[], Figures]]


def in_order(turns: Turns, number: int) -> list[str]:
    return list(turns)[:: 1 if number % 2 else -1]


def record(results: Results, name: str, number: int, figures: Figures) -> None:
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


def watched_round(results: Results, turns: Turns, number: int, settle: Callable[[], None]) -> bool:
    """Runs one round, and returns whether steal time has spoiled one of its turns."""
    is_spoiled = False
    for name in in_order(turns, number):
        settle()
        total_before, steal_before = machine_ticks()
        record(results, name, number, turns[name]())
        total, steal = machine_ticks()
        if (share := (steal - steal_before) / (total - total_before)) > STEAL_MAX:
            print(f"that turn had {share:.0%} of steal time", file=sys.stderr)
            is_spoiled = True
    return is_spoiled


def merge(results: Results, more: Results) -> None:
    for figure, brokers in more.items():
        for name, rounds in brokers.items():
            results.setdefault(figure, {}).setdefault(name, {}).update(rounds)
