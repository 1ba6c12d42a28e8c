// The views of a record's key or value: indented JSON, a hex dump, and the id of a schema registry's framing.

const INDENT_MAX = 20;
/** Deep nesting can make the indented text 40 times as long, which would stall the browser. */
const INDENTED_LENGTH_MAX = 8 * 2 ** 20;
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g;
const FRAME_BYTES = 5;
/** Fewer bytes are often printable by chance. */
const STRING_BYTES_MIN = 3;

const isPrintable = (byte) => byte >= 32 && byte < 127;

/** The bytes of an excerpt. */
export const bytesOf = (part) =>
  part.is_hex ? Uint8Array.from(part.text.match(/../g), (digits) => parseInt(digits, 16)) : new TextEncoder().encode(part.text);

/** The text after the frame, if it starts like a JSON object or array. The excerpt may end within a character. */
export function framedJson(part) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true }).decode(bytesOf(part).subarray(FRAME_BYTES), { stream: part.is_cut });
    const isBinary = [...text].some((char) => char < "\t");
    return /^(\{\s*["}]|\[)/.test(text) && !isBinary ? text : null;
  } catch {
    return null;
  }
}

/** Whether the first bytes are more likely a length than a frame. */
function hasLengthPrefix(part) {
  const prefix = (width) => parseInt(part.text.slice(0, 2 * width), 16);
  const countsTheRest = (width) => prefix(width) === part.bytes - width;
  if (countsTheRest(2) || countsTheRest(4)) return true;
  if (framedJson(part)) return false;
  const field = bytesOf(part).subarray(4, 4 + prefix(4));
  const isString = field.length >= STRING_BYTES_MIN && field.length === prefix(4) && field.every(isPrintable);
  // gRPC has a zero byte and a length.
  return isString || countsTheRest(FRAME_BYTES);
}

/** A framed record starts with a zero byte and its schema id. Eight bytes are more likely a number. */
export function schemaId(part) {
  const isFramed = part?.is_hex && part.bytes > FRAME_BYTES && part.bytes !== 8 && part.text.startsWith("00");
  return (isFramed && !hasLengthPrefix(part) && parseInt(part.text.slice(2, 2 * FRAME_BYTES), 16)) || null;
}

/** Indents JSON, also after a frame, or returns null. Only white space changes: parsing would round large numbers. */
export function indentedJson(bytes, isFramed) {
  let text;
  try {
    text = new TextDecoder("utf-8", { fatal: true }).decode(bytes.subarray(isFramed ? FRAME_BYTES : 0));
    JSON.parse(text);
  } catch {
    return null;
  }
  let depth = 0;
  const line = (change) => `\n${"  ".repeat(Math.min((depth += change), INDENT_MAX))}`;
  const indented = text.replace(TOKEN, (token) => {
    if (token === "{" || token === "[") return token + line(1);
    if (token === "}" || token === "]") return line(-1) + token;
    if (token === ",") return token + line(0);
    return token === ":" ? ": " : token.trim();
  });
  return indented.length > INDENTED_LENGTH_MAX ? null : indented;
}

export function hexDump(bytes) {
  const lines = Array.from({ length: Math.ceil(bytes.length / 16) }, (_, line) => {
    const row = [...bytes.subarray(16 * line, 16 * line + 16)];
    const digits = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const letters = row.map((byte) => (isPrintable(byte) ? String.fromCharCode(byte) : ".")).join("");
    return `${(16 * line).toString(16).padStart(4, "0")}  ${digits.padEnd(47)}  ${letters}`;
  });
  return lines.join("\n");
}
