// Numbers, times and names as text.

const known = (format) => (value) => (value === null || value === undefined ? "–" : format(value));
const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });

/** Shows a value in the largest unit that it reaches. */
function scaled(units) {
  const largestFirst = Object.entries(units).toReversed();
  return known((value) => {
    const [unit, size] = largestFirst.find((entry) => Math.abs(value) >= entry[1]) ?? largestFirst.at(-1);
    return `${Number((value / size).toPrecision(3))} ${unit}`;
  });
}

export const count = known(whole.format);
export const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
export const percent = known((value) => `${value}%`);
export const bytes = scaled({ B: 1, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30, TiB: 2 ** 40 });
export const rate = known((value) => `${bytes(value)}/s`);
export const micros = scaled({ µs: 1, ms: 1e3, s: 1e6 });
export const seconds = scaled({ s: 1, min: 60, h: 3600, d: 86_400, years: 31_536_000 });

/** All times are in UTC, whatever the zones of the browser and the node. */
export const clock = known((ms) => `${new Date(ms).toLocaleTimeString("en-GB", { timeZone: "UTC" })} UTC`);

/** A producer can set any timestamp, also one outside the calendar. */
export const timestamp = (ms) => (ms < 0 ? "none" : (new Date(ms).toJSON() ?? String(ms)));

const INVISIBLE = /(?![\n\t])[\p{Cc}\p{Bidi_Control}]/gu;

/** Spells out the characters that would hide or reorder text. */
export const visible = (text) => text.replace(INVISIBLE, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** A name as the last argument of a shell command. One that a terminal could misread becomes a placeholder. */
export function argument(name) {
  if (/[\p{C}\\]/u.test(name)) return "NAME";
  const quoted = /^[\w.-]+$/.test(name) ? name : `'${name.replaceAll("'", "'\\''")}'`;
  return name.startsWith("-") ? `-- ${quoted}` : quoted;
}
