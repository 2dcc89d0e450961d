// JSON that belongs to users is handled as text. JSON.parse would turn 1.10 into 1.1, round large integers and reorder keys.

// JSON text that `stringify` inserts unchanged.
export class RawJSON {
  constructor(text) {
    this.text = text;
  }
}

const PUNCTUATION = "{}[],:", WHITESPACE = " \t\r\n";

// Yields [token, offset] for valid JSON text.
function* tokens(text) {
  for (let start = 0, end = 1; start < text.length; start = end++) {
    if (WHITESPACE.includes(text[start])) continue;
    if (text[start] === '"') {
      while (end < text.length && text[end] !== '"') end += text[end] === "\\" ? 2 : 1;
      end++;
    } else if (!PUNCTUATION.includes(text[start])) {
      while (end < text.length && !PUNCTUATION.includes(text[end]) && !WHITESPACE.includes(text[end])) end++;
    }
    yield [text.slice(start, end), start];
  }
}

const opens = (token) => token === "{" || token === "[", closes = (token) => token === "}" || token === "]";
const compact = (text) => Array.from(tokens(text), ([token]) => token).join("");

// Indentation is capped, so that a deeply nested payload does not grow quadratically.
const MAX_INDENT = 40;

export function indent(text) {
  let result = "", depth = 0, previous;
  for (const [token] of tokens(text)) {
    if (closes(token)) depth--;
    if (previous === "," || opens(previous) !== closes(token)) {
      result += `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}`;
    }
    result += token === ":" ? ": " : token;
    if (opens(token)) depth++;
    previous = token;
  }
  return result;
}

export function parseOrNull(text) {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

// Maps the keys of a JSON object to their values as JSON text, in their original order. Any other text has no members.
export function members(text) {
  const found = new Map();
  if (!/^\s*\{/.test(text) || !parseOrNull(text)) return found;
  let depth = 0, key, start, previous;
  for (const [token, offset] of tokens(text)) {
    if (depth === 1 && token === ":") [key, start] = [JSON.parse(previous), offset + 1];
    else if (depth === 1 && start && (token === "," || token === "}")) found.set(key, text.slice(start, offset).trim());
    depth += opens(token) - closes(token);
    previous = token;
  }
  return found;
}

// Whether a client's codec has encoded this value.
export const isEncoded = (text) => /^\{\s*"apus:encoded"\s*:/.test(text);

// Validates the content of an editor; an empty editor means null. If only whitespace changed, the original bytes are kept.
export function editedJSON(text, original) {
  const edited = text.trim() || "null";
  JSON.parse(edited);
  return new RawJSON(compact(edited) === compact(original) ? original : compact(edited));
}

const USER_FIELDS = ['"payload"', '"result"', '"checkpoint"'];

// Parses an API response, but leaves `payload`, `result` and `checkpoint` as JSON text, both at the top level (a task) and
// within `task` (a schedule or subscription).
export function parseResponse(text) {
  if (!text.includes('"payload"')) return JSON.parse(text);
  const path = []; // The key of each enclosing object or array.
  let quoted = "", copied = 0, key, previous, field = null;
  for (const [token, offset] of tokens(text)) {
    if (field?.depth === path.length && (token === "," || token === "}")) {
      quoted += text.slice(copied, field.start) + JSON.stringify(text.slice(field.start, offset).trim());
      [copied, field] = [offset, null];
    }
    if (opens(token)) path.push(previous === ":" ? key : null);
    else if (closes(token)) path.pop();
    else if (token === ":") {
      key = previous;
      if (USER_FIELDS.includes(key) && (path.length === 1 || path.at(-1) === '"task"')) {
        field ??= { start: offset + 1, depth: path.length };
      }
    }
    previous = token;
  }
  return JSON.parse(quoted + text.slice(copied));
}

// Like JSON.stringify, with support for RawJSON.
export function stringify(value) {
  if (value instanceof RawJSON) return value.text;
  if (Array.isArray(value)) return `[${value.map(stringify).join(",")}]`;
  if (value === null || typeof value !== "object") return JSON.stringify(value);
  const fields = Object.entries(value).filter(([, item]) => item !== undefined);
  return `{${fields.map(([key, item]) => `${JSON.stringify(key)}:${stringify(item)}`).join(",")}}`;
}

// Converts the `task` of a schedule or subscription response into the form that a PUT request takes.
export function taskTemplate({ payload = "null", ...fields }) {
  return {
    ...Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== null)),
    payload: new RawJSON(payload),
  };
}
