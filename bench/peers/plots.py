"""Plots of latency over time and by percentile."""

import importlib
import os
import re
import subprocess
import sys
from pathlib import Path
from types import ModuleType
from typing import NamedTuple

from background import Samples, quantile, windows
from brokers import TARGET

MATPLOTLIB_VERSION = "3.10.7"
POINT_SECONDS = 2


class Panel(NamedTuple):
    title: str
    lines: dict[str, Samples]
    # The plotted time, and the part of it that is shaded and gives the percentiles.
    whole: tuple[float, float]
    shaded: tuple[float, float]


def pyplot() -> ModuleType:
    """Installs Matplotlib under the target folder on first use."""
    folder = f"{TARGET}/peers/matplotlib-{MATPLOTLIB_VERSION}"
    if not os.path.exists(folder):
        install = ["pip", "install", "--quiet", "--no-warn-conflicts", "--target", folder, f"matplotlib=={MATPLOTLIB_VERSION}"]
        subprocess.run([sys.executable, "-m", *install], check=True)
    sys.path.insert(0, folder)
    return importlib.import_module("matplotlib.pyplot")


def draw(panels: list[Panel], file: str) -> None:
    plt = pyplot()
    plt.rcParams.update({"svg.fonttype": "none", "axes.grid": True, "grid.alpha": 0.3, "axes.titlelocation": "left"})
    layout = {"figsize": (11, 3 * len(panels)), "width_ratios": [2, 1], "layout": "constrained"}
    figure, rows = plt.subplots(len(panels), 2, squeeze=False, sharey=True, **layout)
    nines = [step / 20 for step in range(6, 81)]
    for (title, lines, (start, end), (first, last)), (by_time, by_percentile) in zip(panels, rows):
        for name, samples in lines.items():
            highest = [window[-1] for window in windows(samples, start, end, POINT_SECONDS)]
            by_time.plot([POINT_SECONDS * at for at in range(len(highest))], highest, linewidth=1)
            [ordered] = windows(samples, first, last, last - first)
            by_percentile.plot(nines, [quantile(ordered, 1 - 10**-count) for count in nines], label=name)
        by_time.axvspan(first - start, last - start, color="grey", alpha=0.12)
        by_time.set(title=f"{title}: highest latency in {POINT_SECONDS} s", xlabel="seconds", ylabel="ms", yscale="log")
        by_time.yaxis.set_major_formatter("{x:g}")
        by_percentile.set(title="The shaded time", xlabel="percentile")
        by_percentile.set_xticks([0.3, 1, 2, 3, 4], ["50", "90", "99", "99.9", "99.99"])
        by_percentile.legend()
    figure.savefig(file)
    minify(file)


def draw_percentiles(rows: list[dict[str, dict[str, list[float]]]], file: str) -> None:
    """Each row has its panels by title, and each panel its sorted latencies by name."""
    plt = pyplot()
    plt.rcParams.update({"svg.fonttype": "none", "axes.grid": True, "grid.alpha": 0.3, "axes.titlelocation": "left"})
    layout = {"figsize": (11, 3 * len(rows)), "layout": "constrained"}
    figure, grid = plt.subplots(len(rows), len(rows[0]), squeeze=False, sharey="row", **layout)
    nines = [step / 10 for step in range(3, 41)]
    for panels, row in zip(rows, grid):
        for (title, lines), axes in zip(panels.items(), row):
            for name, ordered in lines.items():
                axes.plot(nines, [quantile(ordered, 1 - 10**-count) for count in nines], label=name)
            axes.set(title=title, yscale="log")
            axes.yaxis.set_major_formatter("{x:,.0f} µs")
            axes.set_xticks([0.3, 1, 2, 3, 4], ["p50", "p90", "p99", "p99.9", "p99.99"])
        row[0].legend(fontsize="small")
    figure.savefig(file)
    minify(file)


def minify(file: str) -> None:
    """Puts an SVG file on one line, and shortens its coordinates."""
    if file.endswith(".svg"):
        text = re.sub(r"<metadata>.*?</metadata>|(?<=\.\d\d)\d{3,}", "", " ".join(Path(file).read_text().split()))
        Path(file).write_text(text.replace("> <", "><") + "\n")
