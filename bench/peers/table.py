"""What was measured, as a table for people: medians of rounds, their spread, and what Flumen is held to."""

from collections.abc import Iterator
from statistics import median
from typing import NamedTuple

CACHED, FLUSHED, BARE, FLUMEN = "Kafka, page cache", "Kafka, `flush.messages=1`", "Bare", "Flumen"
SECURED_KAFKA, SECURED = "Kafka, page cache, SASL_SSL", "Flumen, SASL_SSL"


class Figure(NamedTuple):
    """One figure of a part, and what is wanted of Flumen's: a bound on its ratio to each Kafka's, or on itself."""

    name: str
    cached: float | None = None
    flushed: float | None = None
    itself: float | None = None
    more_is_better: bool = False
    # Targets for the secured Flumen: its ratio to the plaintext one, and to the secured Kafka.
    plaintext: float | None = None
    secured_kafka: float | None = None
    # The target for its ratio to the baseline.
    bare: float | None = None

    def verdict(self, value: float, wanted: float | None) -> str:
        if wanted is None:
            return ""
        missed = value < wanted if self.more_is_better else value > wanted
        return f", wanted {wanted:g}{': **missed**' if missed else ''}"


# The rounds of each broker for each figure. A broker that takes no part in it is missing; one that failed has no rounds.
Results = dict[Figure, dict[str, dict[int, float]]]
# By its heading, the column that each ratio divides, and the one that it divides by.
Ratios = dict[str, tuple[str, str]]


def short(value):
    if value >= 1e6:
        return f"{value / 1e6:.2f} M"
    if value >= 1e4:
        return f"{value / 1e3:.{0 if value >= 1e5 else 1}f} k"
    return f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f}"


def spread(rounds):
    """`rounds` has the values by number of the round; one that failed is missing."""
    values = rounds.values()
    return f"{short(median(values))} ({short(min(values))}–{short(max(values))})" if rounds else "failed"


def ratio(figure, wanted, ours, theirs):
    """The median of the ratios within each round, and their spread."""
    ratios = {round: ours[round] / theirs[round] for round in ours.keys() & theirs.keys() if theirs[round]}
    return spread(ratios) + figure.verdict(median(ratios.values()), wanted) if ratios else "–"


def rows(results: Results, columns: list[str], ratios: Ratios) -> Iterator[list[str]]:
    yield ["", *columns, *ratios]
    yield ["---"] * (1 + len(columns) + len(ratios))
    for figure, brokers in results.items():
        cells = {name: spread(brokers[name]) if name in brokers else "–" for name in columns}
        # Bare is held to the same goals: what it misses, no broker can reach on this machine.
        for name in (FLUMEN, BARE):
            if brokers.get(name):
                cells[name] += figure.verdict(median(brokers[name].values()), figure.itself)
        wanted = {CACHED: figure.cached, FLUSHED: figure.flushed, BARE: figure.bare}
        wanted |= {FLUMEN: figure.plaintext, SECURED_KAFKA: figure.secured_kafka}
        found = [ratio(figure, wanted.get(by), brokers.get(of, {}), brokers.get(by, {})) for of, by in ratios.values()]
        yield [figure.name, *cells.values(), *found]


def text(results: Results, columns: list[str], ratios: Ratios) -> str:
    return "\n".join(f"| {' | '.join(cells)} |" for cells in rows(results, columns, ratios))
