"""What was measured, as a table for people: medians of rounds, their spread, and what Flumen is held to."""

from collections.abc import Iterator
from statistics import median
from typing import NamedTuple

CACHED, FLUSHED, BARE, FLUMEN = "Kafka, page cache", "Kafka, `flush.messages=1`", "Bare", "Flumen"


class Figure(NamedTuple):
    """One figure of a part, and what is wanted of Flumen's: a bound on its ratio to each Kafka's, or on itself."""

    name: str
    cached: float | None = None
    flushed: float | None = None
    itself: float | None = None
    more_is_better: bool = False

    def judged(self, value, wanted):
        if wanted is None:
            return short(value)
        missed = value < wanted if self.more_is_better else value > wanted
        return f"{short(value)}, wanted {wanted:g}{': **missed**' if missed else ''}"


# The rounds of each broker for each figure. A broker that takes no part in it is missing; one that failed has no rounds.
Results = dict[Figure, dict[str, dict[int, float]]]


def short(value):
    if value >= 1e6:
        return f"{value / 1e6:.2f} M"
    if value >= 1e4:
        return f"{value / 1e3:.0f} k"
    return f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f}"


def spread(rounds):
    """`rounds` has the values by number of the round; one that failed is missing."""
    values = rounds.values()
    return f"{short(median(values))} ({short(min(values))}–{short(max(values))})" if rounds else "failed"


def ratio(figure, wanted, ours, theirs):
    """The median of the ratios within each round."""
    ratios = [ours[round] / theirs[round] for round in ours.keys() & theirs.keys() if theirs[round]]
    return figure.judged(median(ratios), wanted) if ratios else "–"


def rows(results: Results, columns: list[str], against: dict[str, str]) -> Iterator[list[str]]:
    """`against` has the heading of each ratio by the column that Flumen is divided by."""
    yield ["", *columns, *against.values()]
    yield ["---"] * (1 + len(columns) + len(against))
    for figure, brokers in results.items():
        cells = {name: spread(brokers[name]) if name in brokers else "–" for name in columns}
        flumen = brokers.get(FLUMEN, {})
        if flumen and figure.itself is not None:
            cells[FLUMEN] = figure.judged(median(flumen.values()), figure.itself)
        wanted = {CACHED: figure.cached, FLUSHED: figure.flushed}
        ratios = [ratio(figure, wanted.get(name), flumen, brokers.get(name, {})) for name in against]
        yield [figure.name, *cells.values(), *ratios]


def text(results: Results, columns: list[str], against: dict[str, str]) -> str:
    return "\n".join(f"| {' | '.join(cells)} |" for cells in rows(results, columns, against))
