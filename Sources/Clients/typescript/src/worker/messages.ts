/** What the two threads of a worker share. The main thread runs handlers, and the lease thread talks to the cluster. */

import type { Parent } from "../documents.js";
import type { Problem, StopReason } from "../errors.js";
import type { Settings } from "../settings.js";

export interface ThreadOptions {
  settings: Settings;
  taskTypes: string[];
  queues: readonly string[];
  concurrency: number;
  leaseSeconds: number;
  app: string;
  claims: SharedArrayBuffer;
}

/** An entry of `leases` in the response to a lease request. */
export interface Leased {
  lease: string;
  prefetched?: boolean;
  max_running?: number;
  task: {
    id: string;
    task_type: string;
    payload: unknown;
    queue: string;
    attempt: number;
    last_attempt: boolean;
    timeout: number;
    delivery: string;
    token: string;
    metadata: Record<string, string>;
    checkpoint: unknown;
    parents: Parent[];
    paged_parents?: boolean;
  };
}

export type ToMainThread =
  /** The leases have consecutive tickets. */
  | { kind: "offer"; leases: Leased[]; firstTicket: number }
  /** All offers that the main thread has not claimed are void. It responds with `responsive`. */
  | { kind: "withdraw" }
  | { kind: "stop"; lease: string; reason: StopReason }
  | { kind: "warning"; message: string }
  | { kind: "refused"; problem: Problem };

export type ToLeaseThread =
  /** `outcome` has the JSON members of the report, such as `"result":7`. */
  | { kind: "finished"; lease: string; outcome: string }
  | { kind: "progress"; lease: string; body: string }
  | { kind: "responsive" }
  | { kind: "drain" };

export const NOT_STARTED = '"release":true,"started":false';

/**
 * Decides atomically whether the main thread starts an attempt, or the lease thread returns it to the cluster. A message
 * could not, because a handler may block the main thread.
 *
 * Attempts get consecutive tickets, and start in that order. The shared memory holds the first undecided ticket.
 */
export class Claims {
  readonly #next: BigInt64Array;

  constructor(readonly memory: SharedArrayBuffer = new SharedArrayBuffer(8)) {
    this.#next = new BigInt64Array(memory);
  }

  get firstUndecided(): number {
    return Number(Atomics.load(this.#next, 0));
  }

  /** Returns false if the ticket was withdrawn. */
  claim(ticket: number): boolean {
    return Atomics.compareExchange(this.#next, 0, BigInt(ticket), BigInt(ticket + 1)) === BigInt(ticket);
  }

  /** Withdraws the undecided tickets below `end`, and returns the first of them. */
  withdraw(end: number): number {
    return Number(Atomics.exchange(this.#next, 0, BigInt(end)));
  }
}
