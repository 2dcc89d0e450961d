/** The documents of the HTTP API, which `/docs` describes. Here, names are in camel case, and durations end in `Seconds`. */

import type { Schema } from "./schema.js";

export interface TaskOptions {
  queue?: string;
  /** From 1 (lowest) to 10. The default is 5. */
  priority?: number | "low" | "normal" | "high" | "critical";
  delaySeconds?: number;
  runAt?: Date | string;
  /** No attempt starts after this time. */
  expiresInSeconds?: number;
  expiresAt?: Date | string;
  /** The time limit for each attempt. The default is 300. */
  timeoutSeconds?: number;
  maxRetries?: number;
  retry?: {
    backoff?: "exponential" | "linear" | "fixed" | "none";
    baseSeconds?: number;
    maxSeconds?: number;
    jitter?: number;
  };
  delivery?: "at_least_once" | "at_most_once";
  /** Repeating a submission with the same key returns the original task. */
  idempotencyKey?: string;
  idempotencyWindowSeconds?: number;
  /** Tasks with the same key run one at a time, in order. */
  orderingKey?: string;
  /** Tasks with different keys take turns. */
  fairnessKey?: string;
  /** Merges submissions with the same key into one task. With `append`, the handler gets an array of their payloads. */
  unique?:
    | string
    | { key: string; onRepeat?: "keep"; until?: "start" | "end" | number }
    | { key: string; onRepeat: "replace"; atMostSeconds?: number }
    | { key: string; onRepeat: "append"; size?: number; alignSeconds?: number };
  /** Task IDs and signals. In a workflow, the `ref` of other steps. */
  dependsOn?: readonly (string | { signal: string })[];
  onDependencyFailure?: "fail" | "run" | "cancel";
  resultTtlSeconds?: number;
  callbackUrl?: string;
  metadata?: Record<string, string>;
  submittedBy?: string;
}

/** One task, as `Task.call` returns it. For a built-in type or one that another program defines, `type` is its name. */
export interface Call<Result = unknown> extends TaskOptions {
  type: string | {
    name: string;
    payloadSchema?: Schema | undefined;
    resultSchema?: Schema<unknown, Result> | undefined;
  };
  payload?: unknown;
}

export interface Step extends Call {
  /** The step's name in its workflow. It is optional in a `chain`. */
  ref?: string;
  /** Undoes this step if the workflow fails later. */
  compensate?: Call;
  /** How many of `dependsOn` must complete. */
  gather?: "all" | "any" | number;
  group?: string;
  afterGroup?: string;
  waitAtMostSeconds?: number;
}

/** A graph of `tasks`, or a `chain` of steps that run in sequence. */
export type Workflow = ({ tasks: readonly (Step & { ref: string })[] } | { chain: readonly Step[] }) & {
  name?: string;
  /** A final task, which depends on all steps that no other step depends on. */
  gather?: Step;
  onTaskFailure?: "stop" | "continue" | "pause";
  onSuccess?: Call;
  onFailure?: Call;
  always?: Call;
  callbackUrl?: string;
  idempotencyKey?: string;
  idempotencyWindowSeconds?: number;
};

export type Schedule = ({ cron: string; timeZone?: string } | { intervalSeconds: number }) & {
  task: Call;
  overlap?: "skip" | "queue" | "replace";
  catchUp?: "none" | "one" | "all";
  jitterSeconds?: number;
  paused?: boolean;
};

export type TaskStatus =
  | "scheduled"
  | "blocked"
  | "pending"
  | "processing"
  | "completed"
  | "failed"
  | "cancelled"
  | "expired";

export interface TaskError {
  type: string;
  /** The first line of `message`. */
  cause: string;
  /** Includes the stack trace. */
  message: string;
  retryable: boolean;
}

/** A dependency of a task, or the step that a compensation undoes. */
export interface Parent {
  id: string;
  /** Its name in a workflow. */
  ref?: string;
  /** Null if it has not ended. */
  status: TaskStatus | "lost" | null;
  result?: unknown;
  error: TaskError | null;
}

/** The state of a task. Times are RFC 3339 strings. */
export interface TaskInfo {
  id: string;
  taskType: string;
  status: TaskStatus;
  queue: string;
  attempt: number;
  payload: unknown;
  result: unknown;
  error: TaskError | null;
  progress: { fraction: number; note: string | null; at: string } | null;
  checkpoint: unknown;
  metadata: Record<string, string>;
  createdAt: string;
  startedAt: string | null;
  finishedAt: string | null;
  /** The other fields of `GET /api/tasks/ID`. */
  [field: string]: unknown;
}
