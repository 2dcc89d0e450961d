/** JSON that keeps every value as it was sent. `JSON.stringify` and `JSON.parse` change dates, `NaN` and large integers. */

import { InvalidValue, Undecodable } from "./errors.js";

/** Nodes reject deeper values. The limit also ends the recursion into a value that contains itself. */
const MAX_DEPTH = 128;
const UNPAIRED_SURROGATE = /\p{Surrogate}/u;
const LONG_INTEGER = /(?<![\d.])\d{16}/, ESCAPED_KEY = /\\.[^"\\]*"\s*:/;
/** An escape, a quote that may end a key, or a number. Matching whole strings would overflow the stack on a long one. */
const TOKEN = /\\.|"(?=\s*(:)?)|-?\d[\d.eE+-]*/g;

/** Throws `InvalidValue` with the path of any part that would arrive as a different value. `name` starts that path. */
export function encode(value: unknown, name: string): string {
  const path: (string | number)[] = [];

  function reject(reason: string): never {
    const keys = path.slice(0, 10).map((key) => /^[a-z_]\w*$/i.test(`${key}`) ? `.${key}` : `[${JSON.stringify(key)}]`);
    throw new InvalidValue(`${name}${keys.join("")} ${reason}`);
  }

  function write(value: unknown): string {
    if (value === null || typeof value === "boolean") return `${value}`;
    if (typeof value === "string") {
      return UNPAIRED_SURROGATE.test(value)
        ? reject("has an unpaired surrogate; it is not text")
        : JSON.stringify(value);
    }
    if (typeof value === "number") {
      if (!Number.isFinite(value)) reject(`is ${value}, which JSON cannot represent; send null or a string`);
      if (Object.is(value, -0)) return "-0";
      // Without an exponent, the rounded digits would be read as an exact integer.
      return Math.abs(value) > Number.MAX_SAFE_INTEGER ? value.toExponential() : `${value}`;
    }
    if (typeof value === "bigint") {
      return Number.isSafeInteger(Number(value))
        ? reject("is a BigInt below 2^53, which would arrive as a number; send a number or a string")
        : `${value}`;
    }
    if (value === undefined) reject("is undefined, which would arrive as null; send null");
    if (typeof value !== "object") reject(`is a ${typeof value}, which JSON cannot represent`);
    if (path.length >= MAX_DEPTH) reject(`contains itself, or is nested deeper than ${MAX_DEPTH}`);
    if (Array.isArray(value)) return `[${Array.from(value, writeMember).join(",")}]`;
    if (value instanceof Date) reject("is a Date, which would arrive as a string; send its toISOString()");
    if (!isPlainObject(value)) reject(`is an instance of ${value.constructor?.name}; send a plain object or an array`);
    const members = Object.entries(value).filter(([, member]) => member !== undefined);
    return `{${members.map(([key, member]) => `${write(key)}:${writeMember(member, key)}`).join(",")}}`;
  }

  function writeMember(member: unknown, key: string | number): string {
    path.push(key);
    const text = write(member);
    path.pop();
    return text;
  }

  return write(value ?? null);
}

/** Also true for an object from another realm, as in Jest. */
export function isPlainObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Object.getPrototypeOf(Object.getPrototypeOf(value) ?? value);
}

/**
 * Like `JSON.parse`, but an integer that a number cannot hold becomes a BigInt.
 *
 * Two kinds of token pass through `JSON.parse` as placeholders. One is such an integer, because Node.js 20 does not give
 * its digits to a reviver. The other is a key with an escape, which Node.js 24 and later can mistake for another key
 * (https://github.com/nodejs/node/issues/63785).
 */
export function decode(text: string): unknown {
  const parsed: unknown = JSON.parse(text);
  if (!LONG_INTEGER.test(text) && !ESCAPED_KEY.test(text)) return parsed;
  const marker = crypto.randomUUID(), originals = new Map<unknown, unknown>();
  let marked = "", copiedEnd = 0, stringStart: number | undefined;
  const replace = (start: number, token: string, original: unknown) => {
    const placeholder = marker + originals.size;
    originals.set(placeholder, original);
    marked += `${text.slice(copiedEnd, start)}"${placeholder}"`;
    copiedEnd = start + token.length;
  };
  for (const { 0: token, 1: colon, index } of text.matchAll(TOKEN)) {
    if (stringStart === undefined) {
      if (token === '"') stringStart = index;
      else if (/^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token))) replace(index, token, BigInt(token));
    } else if (token === '"') {
      const string = text.slice(stringStart, index + 1);
      if (colon && string.includes("\\")) replace(stringStart, string, JSON.parse(string));
      stringStart = undefined;
    }
  }
  if (!originals.size) return parsed;
  const restore = (value: unknown) => originals.get(value) ?? value;
  return JSON.parse(marked + text.slice(copiedEnd), (_, value: unknown) => {
    if (!isPlainObject(value)) return restore(value);
    return Object.fromEntries(Object.entries(value).map(([key, member]) => [restore(key), member]));
  });
}

/** Throws `Undecodable` if the value is encrypted. The payloads of a merged task are encrypted one by one. */
export function requireUnencrypted(value: unknown, name: string): unknown {
  const isEncrypted = (value: unknown) => isPlainObject(value) && "apus:encoded" in value;
  if (!(Array.isArray(value) ? value.some(isEncrypted) : isEncrypted(value))) return value;
  throw new Undecodable(
    `the ${name} is encrypted, which the TypeScript library does not support; exclude this task type from the codec`,
  );
}
