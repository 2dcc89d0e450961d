import type { Client } from "../client.js";
import type { Parent } from "../documents.js";
import { Refused, Stopped, type StopReason } from "../errors.js";
import { requireUnencrypted } from "../json.js";
import type { Leased, ToLeaseThread } from "./messages.js";
import { truncate } from "./outcomes.js";

const PROGRESS_INTERVAL_MILLISECONDS = 1000, MAX_NOTE_BYTES = 1000;

/** @internal */
export interface Services {
  client: Client;
  post(message: ToLeaseThread): void;
}

/** One attempt at a task. Its members can be destructured. */
export class Context {
  readonly id: string;
  readonly type: string;
  readonly queue: string;
  /** Counts from 1. */
  readonly attempt: number;
  /** Whether a failure of this attempt is not retried. */
  readonly isLastAttempt: boolean;
  readonly metadata: Record<string, string>;
  /** Increases with each attempt, so that other systems can reject an outdated one. */
  readonly fencingToken: string;
  /** What an earlier attempt saved last, or null. */
  readonly checkpoint: unknown;
  /** @internal */
  stopped: Stopped | undefined;
  readonly #leased: Leased;
  readonly #services: Services;
  /** Created on first use, because that takes longer than running an empty handler. */
  #controller: AbortController | undefined;
  #checkpointCount = 0;
  #nextProgressAt = 0;
  #progressTimer: ReturnType<typeof setTimeout> | undefined;

  /** @internal */
  constructor(leased: Leased, services: Services) {
    const { task } = this.#leased = leased;
    this.#services = services;
    this.id = task.id;
    this.type = task.task_type;
    this.queue = task.queue;
    this.attempt = task.attempt;
    this.isLastAttempt = task.last_attempt;
    this.metadata = task.metadata;
    this.fencingToken = task.token;
    this.checkpoint = task.checkpoint;
  }

  /** Aborts with a `Stopped` when the result is no longer needed. The task keeps its slot until the handler ends. */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    if (this.stopped) this.#controller.abort(this.stopped);
    return this.#controller.signal;
  }

  /** @internal */
  stop(reason: StopReason): void {
    this.stopped ??= new Stopped(reason);
    this.#controller?.abort(this.stopped);
  }

  /** Stores a checkpoint of up to 4 KiB for later attempts. Throws `Stopped` if the lease is lost. */
  readonly save = async (checkpoint: unknown): Promise<void> => {
    const path = `/api/leases/${this.#leased.lease}/progress`;
    // The number keeps a delayed request from replacing a later checkpoint.
    const headers = { "Apus-Sequence": `${++this.#checkpointCount}` };
    try {
      await this.#services.client.request("POST", path, { checkpoint: checkpoint ?? null }, { headers });
    } catch (error) {
      if (!(error instanceof Refused && error.status === 410)) throw error;
      this.stop("lost");
      throw this.stopped;
    }
  };

  /** Reports a fraction from 0 to 1. The latest report is sent at most once a second. */
  readonly progress = (fraction: number, note?: string): void => {
    const send = () => {
      this.#nextProgressAt = performance.now() + PROGRESS_INTERVAL_MILLISECONDS;
      const report = {
        progress: Math.min(Math.max(fraction || 0, 0), 1),
        note: note && truncate(note, MAX_NOTE_BYTES),
      };
      this.#services.post({ kind: "progress", lease: this.#leased.lease, body: JSON.stringify(report) });
    };
    const delay = this.#nextProgressAt - performance.now();
    clearTimeout(this.#progressTimer);
    // A timer alone would never fire in a handler that computes without a pause.
    if (delay <= 0) send();
    else this.#progressTimer = setTimeout(send, delay);
  };

  /** Fetches the task's dependencies with their results. */
  readonly parents = async (): Promise<Parent[]> => {
    const { task } = this.#leased, { client } = this.#services, options = { signal: this.signal };
    const parents = task.paged_parents ? [] : task.parents;
    for (let query = task.paged_parents ? "" : null; query !== null;) {
      type Page = { parents: Parent[]; next_cursor: string | null };
      const page = await client.request<Page>("GET", `/api/tasks/${task.id}/parents${query}`, undefined, options);
      parents.push(...page.parents);
      query = page.next_cursor && `?cursor=${page.next_cursor}`;
    }
    for (const parent of parents.filter(({ status }) => status === "completed")) {
      // Nodes omit a large result.
      if ("result" in parent) requireUnencrypted(parent.result, "result of a parent");
      else parent.result = await client.handle(parent.id).result(options);
    }
    return parents;
  };
}
