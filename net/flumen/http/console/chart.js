// Line plots over time. A missing value is a gap.

import { clock } from "./format.js";
import { card, h, muted } from "./widgets.js";

const COLOURS = 5;
/** Samples that are further apart are not joined. */
const GAP_MS = 90_000;
const STRETCHED = { viewBox: "0 0 100 100", preserveAspectRatio: "none" };

const position = (times, index) => 100 - (100 * (times.at(-1) - times[index])) / (times.at(-1) - times[0] || 1);

function line(times, values, top, colour) {
  const step = (value, index) => {
    const isJoined = Number.isFinite(values[index - 1]) && times[index] - times[index - 1] < GAP_MS;
    return Number.isFinite(value) ? `${isJoined ? "L" : "M"}${position(times, index)} ${100 - (100 * value) / top}h0` : "";
  };
  return h(`path.series-${colour % COLOURS}`, { d: values.map(step).join("") });
}

/** A round number at or above all values, in units that are powers of `base`. */
function ceiling(values, base) {
  const highest = values.reduce((most, value) => Math.max(most, value ?? 0), 2);
  const unit = base ** Math.floor(Math.log(highest) / Math.log(base));
  const decade = unit * 10 ** Math.floor(Math.log10(highest / unit));
  return decade * [1, 2, 4, 6, 8, 10, 20].find((factor) => factor * decade >= highest);
}

export function sparkline(points) {
  const values = points.map((point) => point[1]);
  return h("svg.sparkline", { ...STRETCHED, "aria-hidden": true }, line(points.map((point) => point[0]), values, ceiling(values, 1000), 0));
}

/** Plots a function of the points for each name in `series`. The legend has the latest values, or those under the pointer. */
export function chart(view, { title, points, series, format, base = 1000 }) {
  const times = points.map((point) => point.time_ms);
  const lines = Object.values(series).map((value) => points.map(value));
  const top = ceiling(lines.flat(), base);
  const { pointer } = view.state;
  const at = times.findIndex((_, index) => position(times, index) >= Math.min(pointer ?? 100, 100));
  const cursor = `${position(times, at)}%`;
  const onpointermove = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    view.set({ pointer: (100 * (event.clientX - box.left)) / box.width });
  };
  const level = (y) => [
    h("line", { x2: "100%", y1: `${y}%`, y2: `${y}%` }),
    h("text", { x: -8, y: `${y}%`, dy: 4, "text-anchor": "end" }, format(top * (1 - y / 100))),
  ];
  const legend = Object.keys(series).map((name, index) => h(`span.series-${index % COLOURS}`, {}, `● ${name} `, h("b", {}, format(lines[index][at]))));
  return card(title,
    h("div.legend", {}, legend, pointer !== undefined && muted(clock(times[at]))),
    h("div.plot", { onpointermove, onpointerleave: () => view.set({ pointer: undefined }) },
      h("svg.chart", { role: "img", "aria-label": title },
        [0, 50, 100].map(level),
        h("text", { y: "100%", dy: 18 }, clock(times[0])),
        h("text", { x: "100%", y: "100%", dy: 18, "text-anchor": "end" }, clock(times.at(-1))),
        h("svg", STRETCHED, lines.map((values, index) => line(times, values, top, index))),
        pointer !== undefined && h("line.cursor", { x1: cursor, x2: cursor, y2: "100%" }))));
}
