export { BatchFailed, Client, type ClientOptions, type Published, type RequestOptions } from "./client.js";
export type {
  Call,
  Parent,
  Schedule,
  Step,
  TaskError,
  TaskInfo,
  TaskOptions,
  TaskStatus,
  Workflow,
} from "./documents.js";
export {
  ApusError,
  Failure,
  InvalidValue,
  PermanentError,
  type Problem,
  Refused,
  RetryAfter,
  Stopped,
  type StopReason,
  TaskFailed,
  Unavailable,
  Undecodable,
  WaitTimedOut,
} from "./errors.js";
export type { TaskHandle, WaitOptions, WorkflowHandle } from "./handle.js";
export type { Schema } from "./schema.js";
export { type Task, task, type TaskDefinition } from "./task.js";
export type { Context } from "./worker/context.js";
export { Worker, type WorkerOptions } from "./worker/worker.js";
