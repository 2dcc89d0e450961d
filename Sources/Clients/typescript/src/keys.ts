import { randomUUID } from "node:crypto";

const MAX_KINDS = 1000;

/**
 * Generates idempotency keys, preferably ones that the current node is responsible for, so that it need not forward the
 * submission. A node lists those shards in `Apus-Key-Shards`, for each *kind*: a task type with its queue.
 */
export class KeyGenerator {
  readonly #shards = new Map<string, string>();

  next(kind: string): string {
    const shards = this.#shards.get(kind);
    for (;;) {
      const key = randomUUID(), shard = shardOf(key);
      if (!shards || (parseInt(shards.charAt(63 - (shard >> 2)), 16) >> (shard & 3)) & 1) return key;
    }
  }

  /** The header is a set of 256 bits in hexadecimal. Any other value means random keys, and none means no change. */
  follow(kind: string, header: string | undefined): void {
    if (header === undefined) return;
    if (this.#shards.size >= MAX_KINDS) this.reset();
    this.#shards.set(kind, /^(?!0+$)[0-9a-f]{64}$/.test(header) ? header : "");
  }

  reset(): void {
    this.#shards.clear();
  }
}

/** As in the nodes' `KeyShard`: the 64-bit FNV-1a hash of the byte 1 and the key, with its bytes combined by XOR. */
function shardOf(key: string): number {
  let high = 0xcbf29ce4, low = 0x84222325;
  for (let index = -1; index < key.length; index++) {
    low = (low ^ (index < 0 ? 1 : key.charCodeAt(index))) >>> 0;
    // The FNV prime is 2^40 + 0x1b3.
    const product = low * 0x1b3;
    high = (Math.imul(high, 0x1b3) + (low << 8) + Math.floor(product / 2 ** 32)) | 0;
    low = product >>> 0;
  }
  const folded = high ^ low;
  return (folded ^ (folded >> 8) ^ (folded >> 16) ^ (folded >> 24)) & 0xff;
}
