import type { Call, TaskOptions } from "./documents.js";
import type { Schema } from "./schema.js";

const MAX_NAME_BYTES = 63;

/** The optional schemas of a task type, and the default options of its tasks. */
export interface TaskDefinition<Payload, Result, Received = Payload, Returned = Result> extends TaskOptions {
  payload?: Schema<Payload, Received>;
  result?: Schema<Returned, Result>;
}

/**
 * A task type. Its submitter sends a `Payload` and gets a `Result`.
 *
 * Its handler gets a `Received` and returns a `Returned`. Those differ from the submitter's types only if a schema
 * transforms values: a schema's input is sent, and the receiving side gets the output.
 */
export class Task<Payload = void, Result = unknown, Received = Payload, Returned = Result> {
  readonly payloadSchema: Schema<Payload, Received> | undefined;
  readonly resultSchema: Schema<Returned, Result> | undefined;
  readonly #defaults: TaskOptions;

  constructor(readonly name: string, definition: TaskDefinition<Payload, Result, Received, Returned>) {
    if (!/^(?!apus\.)\P{Cc}+$/u.test(name) || new TextEncoder().encode(name).length > MAX_NAME_BYTES) {
      const rule = `have 1 to ${MAX_NAME_BYTES} bytes without control characters, and not start with "apus."`;
      throw new RangeError(`the name of a task type must ${rule}, got ${JSON.stringify(name)}`);
    }
    const { payload, result, ...defaults } = definition;
    this.payloadSchema = payload;
    this.resultSchema = result;
    this.#defaults = defaults;
  }

  /** Describes one task, for a submission, a workflow or a schedule. It sends nothing. */
  call(payload: Payload, options: TaskOptions = {}): Call<Result> {
    const overrides = Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined));
    return { ...this.#defaults, ...overrides, type: this, payload };
  }
}

/** Defines a task type whose handler is in your code. Give it type arguments, or schemas from which they are inferred. */
export function task<Payload = void, Result = unknown, Received = Payload, Returned = Result>(
  name: string,
  definition: TaskDefinition<Payload, Result, Received, Returned> = {},
): Task<Payload, Result, Received, Returned> {
  return new Task(name, definition);
}
