const EDGES = [
  null,
  true,
  false,
  0,
  2 ** 53 - 1,
  1 - 2 ** 53,
  2 ** 53,
  2n ** 53n,
  -(2n ** 53n),
  1e21,
  5e-324,
  Number.MAX_VALUE,
];
const FRAGMENTS = ['"', "\\", "/", "\0", "\n", "é", "\u2028", "🐦", "]", "__proto__", "12345678901234567890", "-1e5"];

/** Values that the library promises to keep. The seed decides them. */
export function randomValues(seed, count) {
  const random = () => (seed = (Math.imul(seed, 1664525) + 1013904223) >>> 0) / 2 ** 32;
  const below = (limit) => Math.floor(random() * limit), pick = (list) => list[below(list.length)];
  const several = (make) => Array.from({ length: below(4) }, make);
  const text = () => several(() => pick(FRAGMENTS)).join("");
  const value = (depth) =>
    pick([
      () => pick(EDGES),
      () => (random() - 0.5) * 10 ** (below(600) - 300),
      () => Math.floor(random() * 2 ** (40 + below(30))),
      () => pick([1n, -1n]) * (2n ** BigInt(53 + below(300)) + BigInt(below(1000))),
      text,
      () => depth < 3 ? several(() => value(depth + 1)) : [],
      () => Object.fromEntries(depth < 3 ? several(() => [text(), value(depth + 1)]) : []),
    ])();
  return Array.from({ length: count }, () => value(0));
}
