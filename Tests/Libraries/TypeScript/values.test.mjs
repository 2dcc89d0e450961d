import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { decode, encode } from "./node_modules/apus/dist/json.js";
import { randomValues } from "./random-values.mjs";

const roundTrip = (value) => decode(encode(value, "payload"));
const nested = (depth) => depth ? [nested(depth - 1)] : 0;

test("any supported value arrives unchanged", () => {
  for (const value of [...randomValues(1, 5000), -0, nested(128)]) assert.deepEqual(roundTrip(value), value);
});

test("an integer arrives as a bigint only if a number cannot hold it", () => {
  const text = '[9007199254740991, 9007199254740992, -9007199254740993, 9007199254740993.0, "9007199254740993", 1e20]';
  assert.deepEqual(decode(text), [2 ** 53 - 1, 2n ** 53n, -(2n ** 53n) - 1n, 2 ** 53, "9007199254740993", 1e20]);
});

test("undefined is null as a whole value, and is omitted as a property", () => {
  assert.deepEqual([roundTrip(undefined), roundTrip({ a: undefined, b: null })], [null, { b: null }]);
});

test("an object without a prototype or from another realm is plain", () => {
  assert.deepEqual(roundTrip([Object.create(null), runInNewContext("({ a: [1] })")]), [{}, { a: [1] }]);
});

test("a value that would change is rejected with its path", () => {
  const cycle = {};
  cycle.self = cycle;
  for (
    const [value, message] of [
      [{ price: NaN }, /^payload\.price is NaN/],
      [{ "a b": [-Infinity] }, /^payload\["a b"\]\[0\] is -Infinity/],
      [[1, undefined], /^payload\[1\] is undefined/],
      [new Array(1), /^payload\[0\] is undefined/],
      [{ at: new Date() }, /^payload\.at is a Date.*toISOString/],
      [2n ** 53n - 1n, /^payload is a BigInt below 2\^53/],
      [new Map(), /instance of Map/],
      [Buffer.from("a"), /instance of Buffer/],
      [{ toJSON: () => 1 }, /^payload\.toJSON is a function/],
      [Symbol(), /is a symbol/],
      [{ "\ud800": 1 }, /unpaired surrogate/],
      [nested(129), /deeper than 128/],
      [cycle, /contains itself/],
    ]
  ) assert.throws(() => encode(value, "payload"), { name: "InvalidValue", message });
});

test("a key with an escape is not mistaken for an earlier key", () => {
  for (const key of ["\\", "\n", '"', "a\\", "a\n"]) {
    assert.deepEqual(roundTrip({ x: 1, [key]: 2 }), { x: 1, [key]: 2 });
  }
  assert.deepEqual(decode('{"\\u00e9" : 1, "__proto__": ":"}'), { é: 1, ["__proto__"]: ":" });
});

test("long strings and many escapes are decoded", () => {
  const value = { "\n": ['\\"'.repeat(1 << 18), "1".repeat(4 << 20), " ".repeat(4 << 20)] };
  assert.deepEqual(roundTrip(value), value);
});
