import { Buffer } from "node:buffer";
import http from "node:http";
import https from "node:https";
import { setImmediate } from "node:timers";
import { urlToHttpOptions } from "node:url";
import { type Problem, Refused, Unavailable } from "./errors.js";
import { decode, isPlainObject } from "./json.js";
import { KeyGenerator } from "./keys.js";
import type { Settings } from "./settings.js";

/** A node buffers no more than this for all of its responses together. */
const MAX_RESPONSE_BYTES = 256 << 20;
/** A node gets an extra second to receive and store this much of a request. */
const UPLOAD_BYTES_PER_SECOND = 1 << 20;
/** A response that arrives at this rate is not cut off. */
const MIN_BYTES_PER_SECOND = 16 << 10;
/** Nodes close an idle connection after 75 s, which would race with its next request. */
const AGENT_OPTIONS = { keepAlive: true, timeout: 60_000 };

export interface Request {
  method?: string;
  path: string;
  body?: string | undefined;
  headers?: Record<string, string>;
  /** A field that the response must have. A response without it is not from a node, but from a proxy, for example. */
  expects?: string;
  /** Requests of different pools never share a connection. */
  pool?: string;
  signal?: AbortSignal | undefined;
}

export interface Response<Document> {
  document: Document;
  keyShards: string | undefined;
}

interface Timeout {
  /** How long the node may be silent. */
  seconds: number;
  /** The time on `performance.now()` at which the request fails, even if it is making progress. */
  deadline?: number;
  /** Called once when `seconds` is over. Returns how many more seconds to wait. */
  extend?: (() => Promise<number>) | undefined;
}

export class TimedOut extends Unavailable {
  // The class is internal, so callers see the documented name.
  override get name(): string {
    return "Unavailable";
  }
}

/** The nodes of a cluster. All requests go to the current node until it fails. */
export class Nodes {
  current: number;
  readonly keys: KeyGenerator = new KeyGenerator();
  readonly #addresses: Address[];
  readonly #agents = new Map<string, http.Agent>();

  constructor(readonly settings: Settings) {
    this.#addresses = settings.urls.map((url) => parseAddress(url, settings.token));
    this.current = Math.floor(Math.random() * settings.urls.length);
  }

  /** Tries one node once. Throws `Refused` if the request is wrong, and `Unavailable` if a retry may succeed. */
  async send<Document>(request: Request, timeout: Timeout, node: number = this.current): Promise<Response<Document>> {
    try {
      return readResponse(await this.#exchange(request, timeout, node), request);
    } catch (error) {
      request.signal?.throwIfAborted();
      // A `TypeError` is about an invalid header.
      if (error instanceof Refused || error instanceof TypeError) throw error;
      // A concurrent request may have moved on already.
      if (this.current === node) this.current = (node + 1) % this.#addresses.length;
      this.keys.reset();
      const { message, code } = error as Error & { code?: string };
      const reason = `${this.#addresses[node]!.url.host}: ${message || code}`;
      throw new (error instanceof TimedOut ? TimedOut : Unavailable)(reason, { cause: error });
    }
  }

  /** Whether the node responds to a liveness probe in time. */
  isAlive(node: number, seconds: number): Promise<boolean> {
    return this.#exchange({ path: "/livez" }, { seconds }, node).then(({ status }) => status === 200, () => false);
  }

  #exchange(request: Request, timeout: Timeout, node: number): Promise<RawResponse> {
    const { url, host, port, prefix, headers: fixedHeaders } = this.#addresses[node]!;
    const { method = "GET", body, pool, signal } = request, path = prefix + request.path;
    const { Agent, request: start } = url.protocol === "https:" ? https : http;
    let agent = this.#agents.get(url.protocol + pool);
    if (!agent) this.#agents.set(url.protocol + pool, agent = new Agent({ ...AGENT_OPTIONS, ...this.settings.tls }));
    // Node.js sends a list of headers faster than an object, but adds none of its own to it.
    const headers = [...fixedHeaders, "Content-Length", `${Buffer.byteLength(body ?? "")}`];
    if (body !== undefined) headers.push("Content-Type", "application/json");
    for (const header of Object.entries(request.headers ?? {})) headers.push(...header);

    return new Promise((resolve, reject) => {
      const chunks: Buffer[] = [];
      let size = 0, creditedSize = 0, isOver = false, extend = timeout.extend, timer: ReturnType<typeof setTimeout>;
      const outgoing = start({ host, port, method, path, headers, agent, signal }, (incoming) => {
        incoming.on("error", fail).on("data", (chunk: Buffer) => {
          chunks.push(chunk);
          if ((size += chunk.length) > MAX_RESPONSE_BYTES) fail(new Error("the response is too large"));
        }).on("end", () => {
          end();
          resolve({ status: incoming.statusCode!, headers: incoming.headers, text: Buffer.concat(chunks).toString() });
        });
      });
      outgoing.on("error", fail).end(body);
      waitFor(timeout.seconds + (body?.length ?? 0) / UPLOAD_BYTES_PER_SECOND);

      function end(): void {
        isOver = true;
        clearTimeout(timer);
      }

      function fail(error: Error): void {
        end();
        reject(error);
        outgoing.destroy();
      }

      function waitFor(seconds: number): void {
        const milliseconds = Math.min(1000 * seconds, (timeout.deadline ?? Infinity) - performance.now());
        // If the event loop was blocked, the response may be waiting in the socket. It is read before an immediate runs.
        timer = setTimeout(() => setImmediate(handleTimeout), Math.max(0, milliseconds));
      }

      async function handleTimeout(): Promise<void> {
        if (isOver) return;
        const isLate = performance.now() >= (timeout.deadline ?? Infinity);
        let seconds = isLate ? 0 : Math.min(Math.floor((size - creditedSize) / MIN_BYTES_PER_SECOND), timeout.seconds);
        creditedSize = size;
        if (!seconds && !isLate && extend) [seconds, extend] = [await extend(), undefined];
        if (isOver) return;
        if (seconds) waitFor(seconds);
        else fail(new TimedOut("timed out"));
      }
    });
  }
}

interface Address {
  url: URL;
  host: http.RequestOptions["host"];
  port: http.RequestOptions["port"];
  /** The path under which a reverse proxy serves the API. */
  prefix: string;
  /** Names and values in turn. */
  headers: string[];
}

function parseAddress(text: string, token: string): Address {
  const url = new URL(text), { hostname: host, port, auth } = urlToHttpOptions(url), headers = ["Host", url.host];
  // A login in the URL is for a reverse proxy, which must then add the token.
  if (auth) headers.push("Authorization", `Basic ${Buffer.from(auth).toString("base64")}`);
  else if (token) headers.push("Authorization", `Bearer ${token}`);
  return { url, host, port, prefix: url.pathname.replace(/\/$/, ""), headers };
}

interface RawResponse {
  status: number;
  headers: http.IncomingHttpHeaders;
  text: string;
}

function readResponse<Document>({ status, headers, text }: RawResponse, { expects }: Request): Response<Document> {
  let document: unknown, summary = `status ${status}, ${JSON.stringify(text.slice(0, 200))}`;
  try {
    document = decode(text || "null");
  } catch {
    summary += ", which is not JSON";
  }
  const fields = isPlainObject(document) ? document : {};
  if (status < 300 && (expects ? expects in fields : document !== undefined)) {
    return { document: document as Document, keyShards: headers["apus-key-shards"]?.toString() };
  }
  const problem: Problem = { detail: summary, ...fields, status };
  const isTemporary = status >= 500 || [408, 421, 429].includes(status) || status === 409 && headers["retry-after"];
  if (status >= 400 && !isTemporary && (fields === document || status === 413)) throw new Refused(problem);
  throw new Error(problem.detail);
}

/** Encodes any text for a structured header field (RFC 9651). */
export function quoteHeader(text: string): string {
  if (/^[ -~]*$/.test(text)) return JSON.stringify(text);
  return `%"${Buffer.from(text).toString("hex").replace(/../g, "%$&")}"`;
}

/** The pause before a retry, in milliseconds: exponential backoff with jitter. */
export function backoff(failures: number): number {
  return Math.min(1000, 25 * 2 ** failures) * (0.5 + Math.random() / 2);
}
