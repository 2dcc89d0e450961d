import type { TaskInfo } from "./documents.js";

/** The base class of the errors that this library defines. */
export class ApusError extends Error {
  override get name(): string {
    return this.constructor.name;
  }
}

/** A node's explanation of an error (RFC 9457). Each entry of `errors` points to an invalid field. */
export interface Problem {
  status: number;
  detail: string;
  type?: string;
  errors?: { pointer: string; detail: string }[];
}

/** The cluster rejected the request, and repeating it will not help. */
export class Refused extends ApusError {
  readonly status: number;

  constructor(readonly problem: Problem) {
    const fields = (problem.errors ?? []).map(({ pointer, detail }) => `${pointer}: ${detail}`);
    super(problem.detail + (fields.length ? ` (${fields.join("; ")})` : ""));
    this.status = problem.status;
  }
}

/** No node accepted the request before its timeout. It may still have taken effect. */
export class Unavailable extends ApusError {}

/** A value cannot be sent as JSON without changing it, or does not match its schema. */
export class InvalidValue extends ApusError {}

/** A payload or result is encrypted, so this library cannot read it. */
export class Undecodable extends ApusError {}

/** The task ended without a result. */
export class TaskFailed extends ApusError {
  constructor(readonly task: TaskInfo) {
    super(`task ${task.id} is ${task.status}` + (task.error ? `: ${task.error.type}: ${task.error.cause}` : ""));
  }
}

/** The task did not end in time. It is not cancelled. */
export class WaitTimedOut extends ApusError {
  constructor(readonly task: TaskInfo, seconds: number) {
    super(`task ${task.id} is still ${task.status} after ${seconds} s`);
  }
}

/** A handler throws it to choose the error type of a failed attempt. The task is retried, as after any other error. */
export class Failure extends ApusError {
  readonly type: string;

  constructor(message: string, options?: { type?: string; cause?: unknown }) {
    super(message, options);
    this.type = options?.type ?? this.name;
  }
}

/** A handler throws it to fail its task without a retry. */
export class PermanentError extends Failure {}

/** A handler throws it to choose the delay of the retry, which is at most a day. */
export class RetryAfter extends Failure {
  constructor(readonly seconds: number, message: string, options?: { type?: string; cause?: unknown }) {
    super(message, options);
    if (!Number.isFinite(seconds)) throw new RangeError(`RetryAfter takes a number of seconds, got ${seconds}`);
  }
}

export type StopReason = "cancelled" | "timeout" | "lost" | "shutdown";

/** The `reason` of a handler's aborted signal. `lost` means that the task's lease has ended. */
export class Stopped extends ApusError {
  constructor(readonly reason: StopReason) {
    super(`the attempt was stopped (${reason})`);
  }
}

/** Throws a `RangeError` that names the setting, unless `value` is a number in the range. */
export function checkRange(name: string, value: number, least: number, most: number): number {
  if (typeof value === "number" && value >= least && value <= most) return value;
  throw new RangeError(`${name} must be a number from ${least} to ${most}, got ${value}`);
}
