import type { Call, Schedule, TaskInfo, TaskOptions, Workflow } from "./documents.js";
import { ApusError, type Problem, Refused, Unavailable } from "./errors.js";
import { TaskHandle, taskPath, Waiter, type WorkflowHandle } from "./handle.js";
import { encode } from "./json.js";
import { backoff, Nodes } from "./nodes.js";
import { checkTimeout, type ClientOptions, resolveSettings } from "./settings.js";
import { Submission, withCamelCase } from "./submission.js";
import { type RetriedRequest, sleep, Transport } from "./transport.js";

export type { ClientOptions };

/** Well below the limits of a node, even if each character takes three bytes. */
const MAX_BATCH_TASKS = 1000, MAX_BATCH_CHARACTERS = 4 << 20;
/** A generated idempotency key only has to outlast the retries of one request. */
const GENERATED_KEY_SECONDS = 600;

export interface RequestOptions {
  /** Replaces the client's timeout. */
  timeoutSeconds?: number;
  signal?: AbortSignal;
}

export interface Published {
  /** One task for each matching subscription. */
  tasks: { id: string; subscription: string }[];
}

/** `submitMany` has stopped at the error in `cause`. `handles` has a handle at the index of each accepted call. */
export class BatchFailed extends ApusError {
  constructor(readonly handles: (TaskHandle | undefined)[], cause: unknown) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    super(`${handles.filter(Boolean).length} of ${handles.length} tasks were confirmed: ${reason}`, { cause });
  }
}

type Keyed = Pick<TaskOptions, "idempotencyKey" | "idempotencyWindowSeconds">;
type BatchEntry = { index: number; text: string; kind: string };

/** Submits and follows tasks. Create one client, and share it. It needs no closing. */
export class Client {
  readonly #transport: Transport;
  readonly #waiter: Waiter;

  constructor(options: ClientOptions = {}) {
    this.#transport = new Transport(new Nodes(resolveSettings(options)));
    this.#waiter = new Waiter(new Transport(this.#transport.nodes));
  }

  /** Returns once the cluster has stored the task. Retries use an idempotency key, so they create no duplicate. */
  async submit<Result = unknown>(call: Call<Result>, options?: RequestOptions): Promise<TaskHandle<Result>> {
    const document = this.#withKey(call, options, kindOf(call));
    const response = await this.#submit<{ id: string }>("/api/tasks", document, "task", options);
    this.#transport.nodes.keys.follow(kindOf(call), response.keyShards);
    return this.handle(response.document.id, call.type);
  }

  /**
   * Submits any number of tasks in batches, each of which has its own timeout.
   *
   * Sends nothing if a value is invalid. After that, it stops at the first batch with an error, and throws `BatchFailed`.
   */
  async submitMany<Result = unknown>(
    calls: Iterable<Call<Result>>,
    options?: RequestOptions,
  ): Promise<TaskHandle<Result>[]> {
    const list = [...calls], submission = new Submission(), ids: string[] = [];
    const batches: BatchEntry[][] = [];
    let size = Infinity;
    for (const [index, call] of list.entries()) {
      const kind = kindOf(call), text = submission.encode(this.#withKey(call, options, kind), `tasks[${index}]`);
      if ((size += text.length) > MAX_BATCH_CHARACTERS || batches.at(-1)!.length === MAX_BATCH_TASKS) {
        batches.push([]);
        size = text.length;
      }
      batches.at(-1)!.push({ index, text, kind });
    }
    await submission.validate();
    const handles = () => list.map((call, index) => ids[index] ? this.handle(ids[index], call.type) : undefined);
    try {
      for (const batch of batches) await this.#submitBatch(batch, ids, submission.headers, options);
    } catch (error) {
      throw new BatchFailed(handles(), error);
    }
    return handles() as TaskHandle<Result>[];
  }

  /** Submits all steps or none. */
  async submitWorkflow(workflow: Workflow, options?: RequestOptions): Promise<WorkflowHandle> {
    type Accepted = { id: string; tasks: { id: string; ref: string }[] };
    const keyed = this.#withKey(workflow, options);
    const { id, tasks } = (await this.#submit<Accepted>("/api/workflows", keyed, "workflow", options)).document;
    return Object.assign(this.handle(id), { steps: Object.fromEntries(tasks.map(({ ref, id }) => [ref, id])) });
  }

  /** Creates or replaces a schedule. It is safe to call at every start. */
  async schedule(name: string, schedule: Schedule, options?: RequestOptions): Promise<void> {
    const path = `/api/schedules/${encodeURIComponent(name)}`;
    await this.#submit(path, schedule, "schedule", { ...options, method: "PUT", expects: "name" });
  }

  /** Creates a task for each subscription that matches the topic. */
  async publish(
    topic: string,
    payload?: unknown,
    { timeoutSeconds, signal, ...fields }: RequestOptions & Keyed & Pick<TaskOptions, "priority"> = {},
  ): Promise<Published> {
    const path = `/api/topics/${encodeURIComponent(topic)}`;
    const message = this.#withKey({ ...fields, payload }, { timeoutSeconds });
    return (await this.#submit<Published>(path, message, "message", { timeoutSeconds, signal })).document;
  }

  /** Sends a signal to the tasks that wait for it now or within `ttlSeconds`, by default a week. Its first value counts. */
  async signal(
    name: string,
    value: unknown = true,
    options: RequestOptions & { ttlSeconds?: number } = {},
  ): Promise<void> {
    const query = options.ttlSeconds === undefined ? "" : `?ttl=${Math.ceil(options.ttlSeconds)}`;
    const path = `/api/signals/${encodeURIComponent(name)}${query}`, body = encode(value, "value");
    await this.#transport.request({ ...options, method: "POST", path, body, expects: "recorded" });
  }

  /** A handle for an earlier task or workflow. With its `type`, the result is typed and validated. */
  handle<Result = unknown>(id: string, type?: Call<Result>["type"]): TaskHandle<Result> {
    return new TaskHandle(id, this.#waiter, typeof type === "object" ? type.resultSchema : undefined);
  }

  /** The current state of a task. */
  async get(id: string, options?: RequestOptions): Promise<TaskInfo> {
    const path = taskPath(id);
    return withCamelCase((await this.#transport.request<object>({ ...options, path, expects: "status" })).document);
  }

  /** Cancels a task or a workflow. Throws `Refused` with status 409 if it has ended in another way. */
  async cancel(id: string, options?: RequestOptions): Promise<void> {
    try {
      await this.#transport.request({ ...options, method: "DELETE", path: taskPath(id) });
    } catch (error) {
      // An earlier try may have cancelled the task, and lost its response.
      const hasEnded = error instanceof Refused && error.status === 409;
      if (!hasEnded || (await this.get(id, options)).status !== "cancelled") throw error;
    }
  }

  /** Sends any JSON request of the HTTP API, with the API's own field names. It is retried, so it may take effect twice. */
  async request<Document = unknown>(
    method: string,
    path: string,
    body?: unknown,
    options?: RequestOptions & { headers?: Record<string, string> },
  ): Promise<Document> {
    if (!/^\/[!-~]*$/.test(path)) {
      throw new TypeError(`the path must start with / and be URL-encoded, got ${JSON.stringify(path)}`);
    }
    const text = body === undefined ? undefined : encode(body, "body");
    const request = { ...options, method, path, body: text, isUnsafeToRepeat: true };
    return (await this.#transport.request<Document>(request)).document;
  }

  #withKey<Document extends Keyed>(document: Document, options: RequestOptions = {}, kind = ""): Document {
    const { keys, settings } = this.#transport.nodes;
    const misplaced = Object.keys(options).find((name) => name !== "timeoutSeconds" && name !== "signal");
    if (misplaced) {
      throw new TypeError(`${misplaced} is not a request option; pass task options to call(payload, options)`);
    }
    if (document.idempotencyKey != null) return document;
    const window = Math.max(GENERATED_KEY_SECONDS, 2 * checkTimeout(options.timeoutSeconds ?? settings.timeoutSeconds));
    return { idempotencyWindowSeconds: window, ...document, idempotencyKey: keys.next(kind) };
  }

  async #submit<Document>(path: string, document: object, name: string, options?: Partial<RetriedRequest>) {
    const submission = new Submission(), body = submission.encode(document, name);
    await submission.validate();
    const { headers } = submission;
    return this.#transport.request<Document>({ method: "POST", expects: "id", ...options, path, body, headers });
  }

  /** Fills in `ids`. A node decides on each task separately, so only those that it could not accept yet are resent. */
  async #submitBatch(
    batch: BatchEntry[],
    ids: string[],
    headers: Record<string, string>,
    options: RequestOptions = {},
  ) {
    const { nodes } = this.#transport, { signal } = options;
    const deadline = performance.now() + 1000 * (options.timeoutSeconds ?? nodes.settings.timeoutSeconds);
    for (let failures = 1;; failures++) {
      const path = "/api/tasks/batch", body = `[${batch.map(({ text }) => text)}]`;
      const timeoutSeconds = Math.max(1, deadline - performance.now()) / 1000;
      const request = { method: "POST", path, body, headers, expects: "results", timeoutSeconds, signal };
      const response = await this.#transport.request<{ results: { id?: string; error?: Problem }[] }>(request);
      for (const kind of new Set(batch.map(({ kind }) => kind))) nodes.keys.follow(kind, response.keyShards);
      const problems: Problem[] = [];
      for (const [position, { index }] of batch.entries()) {
        const { id, error = { status: 502, detail: "missing from the response" } } =
          response.document.results[position] ?? {};
        if (id) ids[index] = id;
        else problems.push({ ...error, detail: `tasks[${index}]: ${error.detail}` });
      }
      if (!problems[0]) return;
      // After a failover, the cluster may still be processing the first request with a key.
      const refusal = problems.find(({ status, type }) =>
        status < 500 && status !== 429 && !type?.endsWith("#key-pending")
      );
      if (refusal) throw new Refused(refusal);
      const pause = backoff(failures);
      if (performance.now() + pause >= deadline) throw new Unavailable(problems[0].detail);
      await sleep(pause, signal);
      batch = batch.filter(({ index }) => !ids[index]);
    }
  }
}

function kindOf({ type, queue }: Call): string {
  if (!type) throw new TypeError('expected a call, such as resize.call(payload) or { type: "echo", payload }');
  return `${queue}/${typeof type === "string" ? type : type.name}`;
}
