import { Worker as Thread } from "node:worker_threads";
import { Client } from "../client.js";
import { ApusError, checkRange, InvalidValue, Refused } from "../errors.js";
import { validate } from "../schema.js";
import { type ClientOptions, resolveSettings } from "../settings.js";
import type { Task } from "../task.js";
import type { Context } from "./context.js";
import { Claims, type ThreadOptions, type ToLeaseThread, type ToMainThread } from "./messages.js";
import { describe } from "./outcomes.js";
import { type Handler, Runner } from "./runner.js";
import { runUntilSignal } from "./signals.js";

/** After the deadline of a shutdown, the time for handlers to end, and then the time to report their outcomes. */
const GRACE_SECONDS = 1, IMMEDIATE_GRACE_SECONDS = 0.2;
/** Under load, V8 would otherwise grow this part of the thread's heap by 30 MiB. */
const THREAD_LIMITS = { maxYoungGenerationSizeMb: 6 };

export interface WorkerOptions extends ClientOptions {
  /** How many handlers run at once. The default is 10. */
  concurrency?: number;
  /** By default, the worker takes tasks from all queues. */
  queues?: readonly string[];
  /** How long running handlers may continue in a shutdown. The default is 25. */
  stopSeconds?: number;
  /** How long the worker can be unreachable before it loses its tasks. The default is 30. */
  leaseSeconds?: number;
  /** The name and version of your application, for the dashboard. */
  app?: string;
  /** Called for each failed attempt, and without a context for problems such as an outage. By default, it logs them. */
  onError?: (error: unknown, context?: Context) => void;
}

type Awaitable<Value> = Value | PromiseLike<Value>;

/** Runs handlers on this thread. Another thread renews their leases, so a handler may block the event loop. */
export class Worker {
  readonly #options: Omit<ThreadOptions, "taskTypes">;
  readonly #stopSeconds: number;
  readonly #onError: (error: unknown, context?: Context) => void;
  readonly #handlers = new Map<string, Handler>();
  readonly #runner: Runner;
  readonly #timers: ReturnType<typeof setTimeout>[] = [];
  #thread: Thread | undefined;
  #running: Promise<void> | undefined;

  constructor(options: WorkerOptions = {}) {
    const { queues = [], app = "", onError = logError } = options;
    const settings = resolveSettings(options), claims = new Claims();
    const concurrency = Math.floor(checkRange("concurrency", options.concurrency ?? 10, 1, 1000));
    const leaseSeconds = checkRange("leaseSeconds", options.leaseSeconds ?? 30, 5, 3600);
    this.#stopSeconds = checkRange("stopSeconds", options.stopSeconds ?? 25, 0, 86_400);
    this.#options = { settings, queues, concurrency, leaseSeconds, app, claims: claims.memory };
    this.#onError = (error, context) => void (async () => await onError(error, context))().catch(logError);
    const [handlers, client, post] = [this.#handlers, new Client(settings), this.#post.bind(this)];
    this.#runner = new Runner({ handlers, concurrency, claims, client, post, onError: this.#onError });
  }

  /** Registers the handler of a task type. */
  handle<Payload, Result, Received, Returned>(
    type: Task<Payload, Result, Received, Returned>,
    run: (payload: Received, context: Context) => Awaitable<NoInfer<Returned>>,
  ): this {
    const parse = (payload: unknown) => validate(type.payloadSchema, payload, "payload");
    return this.#add(type.name, { parse, run, resultSchema: type.resultSchema });
  }

  /** Like `handle`, for a type whose submissions are merged with `onRepeat: "append"`. The handler gets all payloads. */
  handleAppended<Payload, Result, Received, Returned>(
    type: Task<Payload, Result, Received, Returned>,
    run: (payloads: Received[], context: Context) => Awaitable<NoInfer<Returned>>,
  ): this {
    const parse = async (payloads: unknown) => {
      if (!Array.isArray(payloads)) {
        throw new InvalidValue('payload is not an array; submit it with onRepeat: "append"');
      }
      return await Promise.all(payloads.map((each, index) => validate(type.payloadSchema, each, `payload.${index}`)));
    };
    return this.#add(type.name, { parse, run, resultSchema: type.resultSchema });
  }

  /** Runs tasks until the worker has stopped. Outages are retried. Throws `Refused` if the cluster rejects the worker. */
  async run(): Promise<void> {
    if (this.#running) throw new ApusError("a worker can run only once; create another");
    if (!this.#handlers.size) throw new ApusError("the worker has no handlers; call `handle` first");
    if (this.#runner.isClosed) return;
    const workerData: ThreadOptions = { ...this.#options, taskTypes: [...this.#handlers.keys()] };
    // The program's options, such as `--import` or `--input-type`, are not meant for this thread.
    const options = { workerData, execArgv: [], resourceLimits: THREAD_LIMITS };
    const thread = this.#thread = new Thread(new URL("./thread.js", import.meta.url), options);
    let failure: unknown;
    thread.on("error", (error) => failure = error).on("message", (message: ToMainThread) => {
      if (message.kind === "refused") failure = new Refused(message.problem);
      else this.#receive(message);
    });
    await (this.#running = new Promise((resolve) => thread.on("exit", () => resolve())));
    this.#thread = undefined;
    this.#timers.forEach(clearTimeout);
    this.#runner.close();
    this.#runner.stopAll();
    if (failure) throw failure;
  }

  /**
   * Like `run`, but stops on SIGTERM or SIGINT, and immediately on a second signal.
   *
   * Exits the process after a second signal, or if a handler has ignored its signal: its task may now run elsewhere.
   */
  runUntilSignal(): Promise<void> {
    return runUntilSignal(this, () => !this.#runner.isIdle);
  }

  /** Takes no more tasks, and aborts the handlers that still run after `seconds`. Resolves when the worker has stopped. */
  async stop(seconds: number = this.#stopSeconds): Promise<void> {
    const thread = this.#thread;
    const grace = checkRange("seconds", seconds, 0, 86_400) ? GRACE_SECONDS : IMMEDIATE_GRACE_SECONDS;
    this.#runner.close();
    if (!thread) return;
    this.#post({ kind: "drain" });
    // Each step starts the timer of the next, so that a blocked event loop cannot use up the time for reporting.
    const after = (seconds: number, step: () => void) => this.#timers.push(setTimeout(step, 1000 * seconds));
    after(seconds, () => {
      this.#runner.stopAll();
      after(grace, () => {
        this.#runner.abandon();
        after(grace, () => void thread.terminate());
      });
    });
    await this.#running;
  }

  #add(type: string, handler: Handler): this {
    if (!type || typeof handler.run !== "function") throw new TypeError("expected a type from `task`, and a function");
    if (this.#running) throw new ApusError(`cannot add the handler of ${type}, because the worker has started`);
    if (this.#handlers.has(type)) throw new ApusError(`the task type ${type} has a handler already`);
    this.#handlers.set(type, handler);
    return this;
  }

  #post(message: ToLeaseThread): void {
    this.#thread?.postMessage(message);
  }

  #receive(message: Exclude<ToMainThread, { kind: "refused" }>): void {
    switch (message.kind) {
      case "offer":
        return this.#runner.offer(message.leases, message.firstTicket);
      case "withdraw":
        this.#runner.forgetOffers();
        return this.#post({ kind: "responsive" });
      case "stop":
        return this.#runner.stop(message.lease, message.reason);
      case "warning":
        return this.#onError(new ApusError(message.message));
    }
  }
}

function logError(error: unknown, context?: Context): void {
  const text = context
    ? `attempt ${context.attempt} of task ${context.id} (${context.type}) failed: ${describe(error)}`
    : error instanceof ApusError
    ? error.message
    : describe(error);
  // An error may quote a payload, which must neither control the terminal nor forge a log line.
  const escape = (character: string) =>
    character === "\n" ? "\n  " : `\\x${character.charCodeAt(0).toString(16).padStart(2, "0")}`;
  console.error("apus: %s", text.replace(/\p{Cc}/gu, escape));
}
