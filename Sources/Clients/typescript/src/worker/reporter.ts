import { PermanentError, Refused } from "../errors.js";
import { backoff, type Nodes } from "../nodes.js";
import { failureOutcome } from "./outcomes.js";

/** Below the limits of a node, so that one large result delays neither other outcomes nor the renewal of leases. */
const MAX_BATCH_OUTCOMES = 200, MAX_BATCH_CHARACTERS = 1 << 20;
const TIMEOUT_SECONDS = 10, MAX_TIMEOUT_SECONDS = 60;

export interface Outcome {
  lease: string;
  /** The other JSON members of the report. */
  members: string;
  /** Whether lease requests list the lease until this is acknowledged. A node counts a listed lease as started. */
  isListed: boolean;
  /** After a rejection, outcomes are sent one by one. An outcome that is rejected alone is replaced by a failure. */
  afterRejection?: "alone" | "replaced";
}

/** A node's response to one outcome. With an `error`, the outcome must be sent again. */
export interface Verdict {
  error: unknown;
}

interface ReporterOptions {
  /** How many milliseconds an outcome should wait for the next lease request. */
  delay(): number;
  onAcknowledged(lease: string): void;
  warn(message: string): void;
}

/** Keeps outcomes until a node has acknowledged them. Sends those that no lease request takes in time. */
export class Reporter {
  /** By lease. The session leases no more tasks while it holds 1,000 leases. */
  readonly unacknowledged: Map<string, Outcome> = new Map();
  readonly #queued: Outcome[] = [];
  #failures = 0;
  #isSending = false;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(readonly nodes: Nodes, readonly options: ReporterOptions) {}

  add(outcome: Outcome): void {
    this.unacknowledged.set(outcome.lease, outcome);
    this.#queued.push(outcome);
    this.#schedule();
  }

  /** The outcomes for a lease request, which must pass them to `settle`. Problematic ones would hold up that request. */
  takeForLeaseRequest(): Outcome[] {
    const [first] = this.#queued;
    if (!first || this.#failures || first.afterRejection || first.members.length > MAX_BATCH_CHARACTERS) return [];
    clearTimeout(this.#timer);
    this.#timer = undefined;
    const batch = this.#takeBatch();
    this.#schedule();
    return batch;
  }

  /** Queues the outcomes again that have no verdict, or that no node could record. */
  settle(batch: Outcome[], verdicts: Verdict[] = []): void {
    const unrecorded = batch.filter((outcome, index) => {
      if (!verdicts[index] || verdicts[index].error) return true;
      this.unacknowledged.delete(outcome.lease);
      this.options.onAcknowledged(outcome.lease);
    });
    if (batch.length) this.#failures = unrecorded.length ? this.#failures + 1 : 0;
    // At the end, so that the tasks of one unreachable owner cannot fill every batch.
    this.#queued.push(...unrecorded);
    this.#schedule();
  }

  #schedule(): void {
    if (this.#timer || this.#isSending || !this.#queued.length) return;
    this.#timer = setTimeout(() => this.#send(), this.#failures ? backoff(this.#failures) : this.options.delay());
  }

  #takeBatch(): Outcome[] {
    let size = 0;
    const end = this.#queued.findIndex((outcome, index) => {
      size += outcome.afterRejection ? Infinity : outcome.members.length;
      return index > 0 && (index === MAX_BATCH_OUTCOMES || size > MAX_BATCH_CHARACTERS);
    });
    return this.#queued.splice(0, end < 0 ? Infinity : end);
  }

  async #send(): Promise<void> {
    this.#timer = undefined;
    this.#isSending = true;
    const batch = this.#takeBatch();
    const request = { method: "POST", path: "/api/leases/outcomes", body: encodeOutcomes(batch), expects: "outcomes" };
    const seconds = Math.min(TIMEOUT_SECONDS * (1 + this.#failures), MAX_TIMEOUT_SECONDS);
    const verdicts = await this.nodes.send<{ outcomes: Verdict[] }>(request, { seconds }).then(
      ({ document }) => document.outcomes,
      // The session warns about an outage.
      (error) => error instanceof Refused ? this.#handleRejection(batch, error) : [],
    );
    this.#isSending = false;
    this.settle(batch, verdicts);
  }

  #handleRejection(batch: Outcome[], error: Refused): Verdict[] {
    const outcome = batch[0]!;
    if (batch.length > 1) {
      for (const each of batch) each.afterRejection = "alone";
      return [];
    }
    this.options.warn(`the cluster rejected the outcome of a task: ${error.message}`);
    // Giving up ends the lease, so the task is treated as interrupted.
    if (outcome.afterRejection === "replaced") return [{ error: null }];
    outcome.members = failureOutcome(new PermanentError(error.message, { type: "result_refused" }));
    outcome.afterRejection = "replaced";
    return [];
  }
}

export function encodeOutcomes(batch: Outcome[]): string {
  return `[${batch.map(({ lease, members }) => `{"lease":${JSON.stringify(lease)},${members}}`)}]`;
}
