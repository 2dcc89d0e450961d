import { AsyncLocalStorage } from "node:async_hooks";
import { setMaxListeners } from "node:events";
import { setTimeout } from "node:timers/promises";
import { Unavailable } from "./errors.js";
import { backoff, type Nodes, type Request, type Response, TimedOut } from "./nodes.js";
import { checkTimeout } from "./settings.js";

/** How long a node may be silent before it is probed. This grows while the whole cluster is slow. */
const FAILOVER_SECONDS = 0.4;
/** The same without a probe, for a request that could take effect twice, and for a client that has only one node. */
const SLOW_FAILOVER_SECONDS = 10;
/** A healthy node holds requests while the cluster detects a failure, so one that passes the probe gets more time. */
const LIVE_NODE_FACTOR = 5;
/** Further requests wait in the client. `Promise.all` over a long list would otherwise exhaust a node's connections. */
const MAX_CONCURRENT_REQUESTS = 64;
/** Node.js fires a longer timer at once. */
const MAX_TIMER_MILLISECONDS = 2 ** 31 - 1;

/** The lease of the running task. A full queue accepts the submissions of such a task, or it could never drain. */
export const callerLease: AsyncLocalStorage<string> = new AsyncLocalStorage();

export interface RetriedRequest extends Request {
  timeoutSeconds?: number | undefined;
  /** How long the node may hold the request on purpose. It is added to the timeout. */
  waitSeconds?: number;
  isUnsafeToRepeat?: boolean;
  /** The latest end, on `performance.now()`. With it, the timeout does not include the wait for a turn. */
  deadline?: number;
}

/** Retries a client's requests on one node after another. */
export class Transport {
  #failoverSeconds = FAILOVER_SECONDS;
  #activeCount = 0;
  /** Each function starts a waiting request. */
  readonly #waiting = new Set<() => void>();

  constructor(readonly nodes: Nodes) {}

  /** Throws `Refused`, `Unavailable` once the timeout is over, or the reason of the request's signal. */
  async request<Document>(request: RetriedRequest): Promise<Response<Document>> {
    const timeoutSeconds = checkTimeout(request.timeoutSeconds ?? this.nodes.settings.timeoutSeconds);
    const timeoutFromNow = () => performance.now() + 1000 * (timeoutSeconds + (request.waitSeconds ?? 0));
    const deadline = request.deadline ?? timeoutFromNow();
    const lease = request.method === "POST" && callerLease.getStore();
    if (lease) request = { ...request, headers: { ...request.headers, "Apus-Caller-Lease": lease } };
    request.signal?.throwIfAborted();
    // Node.js would warn of a leak if many requests share the signal.
    if (request.signal) setMaxListeners(0, request.signal);
    if (this.#activeCount < MAX_CONCURRENT_REQUESTS) this.#activeCount++;
    else await this.#waitForTurn(deadline, request.signal);
    try {
      return await this.#retry(request, Math.min(deadline, timeoutFromNow()));
    } finally {
      const [startNext] = this.#waiting;
      if (startNext) startNext();
      else this.#activeCount--;
    }
  }

  async #retry<Document>(request: RetriedRequest, deadline: number): Promise<Response<Document>> {
    const isQuick = !request.isUnsafeToRepeat && this.nodes.settings.urls.length > 1, wait = request.waitSeconds ?? 0;
    let silence = isQuick ? this.#failoverSeconds : SLOW_FAILOVER_SECONDS;
    let failure: Unavailable | undefined;
    for (let failures = 1;; failures++) {
      const node = this.nodes.current, start = performance.now();
      const probe = async () => await this.nodes.isAlive(node, silence * 0.6) ? LIVE_NODE_FACTOR * silence : 0;
      try {
        const timeout = { seconds: silence + wait, deadline, extend: isQuick ? probe : undefined };
        const response = await this.nodes.send<Document>(request, timeout, node);
        const latency = (performance.now() - start) / 1000;
        const estimate = Math.max(FAILOVER_SECONDS, 2 * latency, this.#failoverSeconds / 2);
        if (isQuick && !wait) this.#failoverSeconds = Math.min(estimate, SLOW_FAILOVER_SECONDS);
        return response;
      } catch (error) {
        if (!(error instanceof Unavailable)) throw error;
        const pause = error instanceof TimedOut ? 0 : backoff(failures);
        // An attempt that the deadline cut short reveals less about the cause than the failure before it.
        if (performance.now() + pause >= deadline) throw pause ? error : failure ?? error;
        failure = error;
        if (pause) await sleep(pause, request.signal);
        else silence *= 2;
      }
    }
  }

  #waitForTurn(deadline: number, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      const leave = (settle: () => void) => {
        this.#waiting.delete(start);
        clearTimeout(timer);
        signal?.removeEventListener("abort", abort);
        settle();
      };
      const start = () => leave(resolve), abort = () => leave(() => reject(signal?.reason));
      const expire = () => reject(new Unavailable(`timed out behind ${MAX_CONCURRENT_REQUESTS} unanswered requests`));
      const timer = globalThis.setTimeout(
        leave,
        Math.min(deadline - performance.now(), MAX_TIMER_MILLISECONDS),
        expire,
      );
      signal?.addEventListener("abort", abort);
      this.#waiting.add(start);
    });
  }
}

/** Throws the signal's own reason, as `fetch` does. */
export async function sleep(milliseconds: number, signal?: AbortSignal): Promise<void> {
  await setTimeout(milliseconds, undefined, { signal }).catch(() => signal?.throwIfAborted());
}
