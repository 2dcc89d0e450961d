import { randomUUID } from "node:crypto";
import { createRequire } from "node:module";
import { hostname } from "node:os";
import process from "node:process";
import type { StopReason } from "../errors.js";
import { type Nodes, quoteHeader, type Request } from "../nodes.js";
import { sleep } from "../transport.js";
import type { Leased, ThreadOptions } from "./messages.js";
import { encodeOutcomes, type Outcome, type Verdict } from "./reporter.js";

const { version } = createRequire(import.meta.url)("../../package.json") as { version: string };
/** The least and the most time that a node has to respond once the `wait` of a request is over. */
const MIN_RESPONSE_SECONDS = 3, MAX_RESPONSE_SECONDS = 10;
/** The request that ends a poll may overtake that poll, so it is repeated. After that, the node is probably unreachable. */
const END_INTERVAL_SECONDS = 0.25, END_REQUEST_COUNT = 12;

export interface Poll {
  max: number;
  wait: number;
  /** Begins with the `unstartedCount` leases that are still waiting. */
  holding: string[];
  unstartedCount: number;
  prefetch: number;
  stuckCount: number;
  outcomes: Outcome[];
}

export interface LeaseResponse {
  leases: Leased[];
  stop: { lease: string; reason: StopReason }[];
  outcomes?: Verdict[];
}

/** Sends a worker's lease requests, one at a time. */
export class Poller {
  readonly #identity: object;
  readonly #description: string;
  readonly #abandon = new AbortController();
  /** The node of the request in flight, if that may be granted tasks. */
  #grantingNode: number | undefined;

  constructor(readonly nodes: Nodes, readonly options: ThreadOptions) {
    const { taskTypes, queues, leaseSeconds, concurrency, app } = options;
    const worker = `${hostname().replace(/[^\w.-]/g, "").slice(0, 40)}-${process.pid}-${randomUUID().slice(0, 8)}`;
    this.#identity = { worker, task_types: taskTypes, queues, lease_seconds: leaseSeconds };
    this.#description = `host=${quoteHeader(hostname())}, pid=${process.pid}, slots=${concurrency}, ` +
      `library="typescript ${version}"${app && `, app=${quoteHeader(app)}`}`;
  }

  async poll({ max, wait, holding, unstartedCount, prefetch, stuckCount, outcomes }: Poll): Promise<LeaseResponse> {
    // If the node freezes, time must be left to renew the leases at another node.
    const third = holding.length || outcomes.length ? this.options.leaseSeconds / 3 : Infinity;
    wait = Math.min(wait, third);
    const seconds = wait + Math.min(Math.max(third, MIN_RESPONSE_SECONDS), MAX_RESPONSE_SECONDS);
    const headers: Record<string, string> = { "Apus-Worker": `${this.#description}, stuck=${stuckCount}` };
    if (prefetch) headers["Apus-Prefetch"] = `${prefetch}`;
    if (unstartedCount) headers["Apus-Unstarted"] = `${unstartedCount}`;
    const signal = max ? this.#abandon.signal : undefined;
    // A node takes the end of this connection as a sign that the worker has died, so no other request may use it.
    const request = { ...this.#request({ max, wait, holding }, outcomes), headers, pool: "poll", signal };
    if (max) this.#grantingNode = this.nodes.current;
    try {
      return (await this.nodes.send<LeaseResponse>(request, { seconds })).document;
    } finally {
      this.#grantingNode = undefined;
    }
  }

  /** Makes the node respond to the last request for tasks. An abandoned response could hold an at-most-once task. */
  async endPoll(): Promise<void> {
    for (let count = 0; this.#grantingNode !== undefined; count++) {
      if (count === END_REQUEST_COUNT) return this.#abandon.abort();
      // If these requests keep failing, the poll is abandoned.
      this.nodes.send(this.#request({ max: 0, wait: 0 }), { seconds: 1 }, this.#grantingNode).catch(() => {});
      await sleep(1000 * END_INTERVAL_SECONDS);
    }
  }

  /** If this fails, the cluster notices the closed connection a few seconds later. */
  async deregister(): Promise<void> {
    const request = { ...this.#request({ max: 0, holding: [] }), pool: "poll" };
    await this.nodes.send(request, { seconds: 1 }).catch(() => {});
  }

  #request(fields: object, outcomes: Outcome[] = []): Request {
    const body = `{"outcomes":${encodeOutcomes(outcomes)},${JSON.stringify({ ...this.#identity, ...fields }).slice(1)}`;
    return { method: "POST", path: "/api/leases", body, expects: "leases" };
  }
}
