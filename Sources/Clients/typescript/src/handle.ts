import type { TaskInfo } from "./documents.js";
import { checkRange, TaskFailed, Unavailable, WaitTimedOut } from "./errors.js";
import { requireUnencrypted } from "./json.js";
import { type Schema, validate } from "./schema.js";
import { withCamelCase } from "./submission.js";
import { sleep, type Transport } from "./transport.js";

const FINAL_STATUSES = ["completed", "failed", "cancelled", "expired"];
/** A long poll hides a frozen node for as long as it lasts. The first is shorter, because the node has not responded yet. */
const FIRST_POLL_SECONDS = 0.5, POLL_SECONDS = 5;
/** Further waits check their task periodically instead, so that no finished task is stuck behind unfinished ones. */
const MAX_LONG_POLLS = 48, CHECK_SECONDS = 2;
/** How long after the end of a wait its last response may arrive. */
const RESPONSE_GRACE_SECONDS = 2;

export interface WaitOptions {
  /** The default is 60. `Infinity` means no limit. */
  timeoutSeconds?: number;
  signal?: AbortSignal;
}

/** @internal An empty ID would address the list of tasks, and so would dots behind a proxy. */
export function taskPath(id: string): string {
  if (typeof id === "string" && /[^.]/.test(id)) return `/api/tasks/${encodeURIComponent(id)}`;
  throw new TypeError(`expected a task ID, got ${JSON.stringify(id)}`);
}

/** @internal Waits for tasks to end. It has its own transport, so that waits do not delay submissions. */
export class Waiter {
  #longPollCount = 0;

  constructor(readonly transport: Transport) {}

  /** Polls a task until it has ended and `isReady` accepts it, or the time is over. Returns its last state. */
  async poll(
    id: string,
    seconds: number,
    signal?: AbortSignal,
    isReady?: (task: TaskInfo) => boolean,
  ): Promise<TaskInfo> {
    const deadline = performance.now() + 1000 * checkRange("timeoutSeconds", seconds, 0, Infinity);
    const remaining = () => Math.max(0, deadline - performance.now()) / 1000;
    const request = { expects: "status", deadline: deadline + 1000 * RESPONSE_GRACE_SECONDS, signal };
    let task: TaskInfo | undefined;
    for (let round = 0;; round++) {
      const isLong = this.#longPollCount < MAX_LONG_POLLS;
      const waitSeconds = isLong ? Math.min(round ? POLL_SECONDS : FIRST_POLL_SECONDS, remaining()) : 0;
      const path = `${taskPath(id)}?wait=${waitSeconds.toFixed(3)}`;
      this.#longPollCount += Number(isLong);
      try {
        task = withCamelCase<TaskInfo>(
          (await this.transport.request<object>({ ...request, path, waitSeconds })).document,
        );
      } catch (error) {
        // When the time is over, the last known state will do.
        if (!(error instanceof Unavailable) || remaining() || !task) throw error;
      } finally {
        this.#longPollCount -= Number(isLong);
      }
      const hasEnded = FINAL_STATUSES.includes(task.status);
      if (hasEnded && (isReady?.(task) ?? true)) return task;
      if (!remaining()) {
        if (hasEnded) return task;
        throw new WaitTimedOut(task, seconds);
      }
      if (hasEnded || !isLong) await sleep(1000 * Math.min(0.1 * 2 ** round, CHECK_SECONDS, remaining()), signal);
    }
  }
}

/** A submitted task. Keep its `id` to get another handle from `Client.handle`. */
export class TaskHandle<Result = unknown> {
  readonly id: string;
  readonly #waiter: Waiter;
  readonly #schema: Schema<unknown, Result> | undefined;

  /** @internal */
  constructor(id: string, waiter: Waiter, schema?: Schema<unknown, Result>) {
    this.id = id;
    this.#waiter = waiter;
    this.#schema = schema;
  }

  /** Waits until the task has ended, with any status. Throws `WaitTimedOut` if it has not. */
  wait({ timeoutSeconds = 60, signal }: WaitOptions = {}): Promise<TaskInfo> {
    return this.#waiter.poll(this.id, timeoutSeconds, signal);
  }

  /** Like `wait`, but returns the result. Throws `TaskFailed` if the task has ended without one. */
  async result({ timeoutSeconds = 60, signal }: WaitOptions = {}): Promise<Result> {
    // A large result is stored apart from its task, on the nodes in `resultHolders`.
    const lacksResult = (task: TaskInfo) => task.result === null && Number(task.resultBytes) > "null".length;
    const mayAppear = (task: TaskInfo) => lacksResult(task) && (task.resultHolders as string[]).length > 0;
    const task = await this.#waiter.poll(this.id, timeoutSeconds, signal, (task) => !mayAppear(task));
    if (task.status !== "completed") throw new TaskFailed(task);
    if (mayAppear(task)) throw new Unavailable(`the nodes that store the result of task ${task.id} do not respond`);
    if (lacksResult(task)) {
      const message = "its result is no longer stored on any node";
      throw new TaskFailed({ ...task, error: { type: "result_lost", cause: message, message, retryable: false } });
    }
    return validate(this.#schema, requireUnencrypted(task.result, "result"), "result");
  }
}

/** A submitted workflow. It ends when all of its tasks have. */
export interface WorkflowHandle extends TaskHandle {
  /** The task ID of each step, by its `ref`. */
  readonly steps: Record<string, string>;
}
