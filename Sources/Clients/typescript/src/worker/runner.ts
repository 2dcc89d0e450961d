import { Buffer } from "node:buffer";
import { setImmediate } from "node:timers";
import { Failure, InvalidValue, PermanentError, type StopReason, type Undecodable } from "../errors.js";
import { encode, isPlainObject, requireUnencrypted } from "../json.js";
import { type Schema, validate } from "../schema.js";
import { callerLease } from "../transport.js";
import { Context, type Services } from "./context.js";
import { type Claims, type Leased, NOT_STARTED } from "./messages.js";
import { failureOutcome } from "./outcomes.js";

/** The size limit of a request, minus space for the JSON around the result. */
const MAX_RESULT_BYTES = (16 << 20) - 1024;

export interface Handler {
  /** Returns the handler's argument. */
  parse(payload: unknown): Promise<unknown>;
  run(payload: unknown, context: Context): unknown;
  resultSchema: Schema | undefined;
}

interface RunnerOptions extends Services {
  handlers: Map<string, Handler>;
  concurrency: number;
  claims: Claims;
  onError(error: unknown, context: Context): void;
}

interface Attempt {
  leased: Leased;
  ticket: number;
  context: Context;
}

/** Runs handlers on the main thread. Every attempt that it claims gets one outcome. */
export class Runner {
  isClosed = false;
  /** In the order of their tickets. The lease thread holds at most 1,000 leases. */
  #offered: Attempt[] = [];
  readonly #running = new Map<string, Attempt>();
  /** Including the handlers that `abandon` has left running. */
  #busySlots = 0;
  #isStartScheduled = false;

  constructor(readonly options: RunnerOptions) {}

  get isIdle(): boolean {
    return !this.#busySlots;
  }

  offer(leases: Leased[], firstTicket: number): void {
    for (const leased of leases) {
      this.#offered.push({ leased, ticket: firstTicket++, context: new Context(leased, this.options) });
    }
    this.#scheduleStart();
  }

  forgetOffers(): void {
    this.#offered = [];
  }

  stop(lease: string, reason: StopReason): void {
    const attempt = this.#running.get(lease) ?? this.#offered.find(({ leased }) => leased.lease === lease);
    attempt?.context.stop(reason);
  }

  /** Claims no more offers. */
  close(): void {
    this.isClosed = true;
  }

  stopAll(): void {
    for (const { context } of this.#running.values()) context.stop("shutdown");
  }

  /** Reports the stopped attempts without waiting for their handlers. */
  abandon(): void {
    for (const attempt of this.#running.values()) this.#finish(attempt, stoppedOutcome(attempt));
  }

  /** One start per turn of the event loop, so that a handler's outcome is sent before the next handler can block it. */
  #scheduleStart(): void {
    if (this.#isStartScheduled || !this.#offered.length || this.#busySlots >= this.options.concurrency) return;
    this.#isStartScheduled = true;
    setImmediate(() => {
      if (this.isClosed) return;
      this.#isStartScheduled = false;
      const attempt = this.#offered.shift();
      if (attempt && this.options.claims.claim(attempt.ticket)) {
        const { lease } = attempt.leased;
        if (attempt.context.stopped) this.options.post({ kind: "finished", lease, outcome: NOT_STARTED });
        else callerLease.run(lease, () => this.#run(attempt));
      }
      this.#scheduleStart();
    });
  }

  async #run(attempt: Attempt): Promise<void> {
    const { leased, context } = attempt, { handlers, onError } = this.options;
    this.#running.set(leased.lease, attempt);
    this.#busySlots++;
    try {
      this.#finish(attempt, await callHandler(handlers.get(context.type)!, leased.task.payload, context));
    } catch (error) {
      // An aborted call may throw any error, and the handler may wrap that.
      const { stopped } = context;
      this.#finish(attempt, stopped ? stoppedOutcome(attempt) : failureOutcome(error));
      if (!stopped || stopped.reason === "timeout") onError(stopped ?? error, context);
    } finally {
      this.#busySlots--;
      this.#scheduleStart();
    }
  }

  #finish({ leased: { lease } }: Attempt, outcome: string): void {
    if (this.#running.delete(lease)) this.options.post({ kind: "finished", lease, outcome });
  }
}

/** Returns the outcome of a handler that has returned. */
async function callHandler(handler: Handler, payload: unknown, context: Context): Promise<string> {
  const argument = await handler.parse(requirePayload(payload)).catch((error: unknown) => {
    // It is retried, because during a deploy another worker may be able to read the payload.
    throw error instanceof InvalidValue ? new Failure(error.message, { type: "invalid_payload" }) : error;
  });
  const result = await handler.run(argument, context) ?? null;
  try {
    await validate(handler.resultSchema, result, "result");
    const text = encode(result, "result"), size = Buffer.byteLength(text);
    if (size <= MAX_RESULT_BYTES) return `"result":${text}`;
    throw new PermanentError(`the result has ${size} bytes; the limit is ${MAX_RESULT_BYTES}`, {
      type: "result_too_large",
    });
  } catch (error) {
    throw error instanceof InvalidValue ? new PermanentError(error.message, { type: "invalid_result" }) : error;
  }
}

function requirePayload(payload: unknown): unknown {
  try {
    requireUnencrypted(payload, "payload");
  } catch (error) {
    throw new Failure((error as Undecodable).message, { type: "undecodable" });
  }
  if (!isPlainObject(payload) || !("apus:defaults" in payload)) return payload;
  // If a task has an idempotency key, Python sends the arguments that equal their defaults separately.
  const { "apus:defaults": defaults, ...explicit } = payload;
  return { ...defaults as object, ...explicit };
}

/** The outcome of an attempt that has started, and was stopped. An at-most-once task must not start again. */
function stoppedOutcome({ leased: { task }, context }: Attempt): string {
  const { reason, message } = context.stopped!;
  if (reason === "timeout") {
    return failureOutcome(new Failure(`exceeded its timeout of ${task.timeout} s`, { type: reason }));
  }
  if (task.delivery === "at_most_once") return failureOutcome(new PermanentError(message, { type: "interrupted" }));
  return '"release":true,"started":true';
}
