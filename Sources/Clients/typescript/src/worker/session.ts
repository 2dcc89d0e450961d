import { setImmediate } from "node:timers/promises";
import { Refused, type StopReason } from "../errors.js";
import { backoff, Nodes } from "../nodes.js";
import {
  Claims,
  type Leased,
  NOT_STARTED,
  type ThreadOptions,
  type ToLeaseThread,
  type ToMainThread,
} from "./messages.js";
import { type Poll, Poller } from "./poller.js";
import { HOLD_SECONDS, PrefetchWindow } from "./prefetch.js";
import { Reporter } from "./reporter.js";

/** The most leases that a node lets one worker hold. */
const MAX_LEASES = 1000;
/** A task that has a slot, but has not started after this long, is waiting for a blocked event loop. */
const BLOCKED_SECONDS = 1;
/** How long a node keeps the lease of an attempt that has timed out, so that its handler can end. */
const TIMEOUT_GRACE_SECONDS = 10;
/** How long a lease request waits for a free slot, and then for the other new attempts, so that it can carry outcomes. */
const SLOT_WAIT_SECONDS = 0.125, LINGER_SECONDS = 0.002;
/** How long an outcome waits for a lease request that is due soon, and for the response to one that may wait for tasks. */
const OUTCOME_DELAY_SECONDS = 0.025, RESPONSE_DELAY_SECONDS = 0.005;

interface Attempt {
  leased: Leased;
  ticket: number;
  /** When it times out, on `performance.now()`. */
  deadline: number;
  /** Whether the cluster counts it as started. */
  isListed: boolean;
  isStopped?: boolean;
  /** Its lease has ended, but its handler still occupies a slot. */
  isLost?: boolean;
  isStuck?: boolean;
}

/**
 * The worker as the cluster sees it: requests tasks, renews their leases and reports outcomes, as WorkerProtocol.md specifies.
 *
 * A lease is *offered* to the main thread, and stays in `#attempts` until its handler has ended or the offer is withdrawn.
 * The `Reporter` then holds it until its outcome is acknowledged. A lease with `max_running` is *deferred* before all that.
 * Every request lists the leases in these states, except those that are lost, or that were released before being listed.
 */
export class Session {
  readonly #nodes: Nodes;
  readonly #poller: Poller;
  readonly #reporter: Reporter;
  readonly #claims: Claims;
  readonly #prefetch = new PrefetchWindow();
  /** By lease, in the order of their tickets. */
  readonly #attempts = new Map<string, Attempt>();
  /** Those with the smallest `max_running` come first, so that the others can then run in parallel. */
  #deferred: Leased[] = [];
  /** The `max_running` of each held lease that has one. */
  readonly #limits = new Map<string, number>();
  #nextTicket = 0;
  #finishedCount = 0;
  #isDraining = false;
  /** Whether the main thread has yet to confirm a withdrawal. */
  #isBlocked = false;
  /** When the lease request in flight was sent, if it may wait for tasks. */
  #waitingSince: number | undefined;
  /** Checks the condition that the loop is waiting for. */
  #wake = () => {};

  constructor(readonly options: ThreadOptions, readonly post: (message: ToMainThread) => void) {
    this.#nodes = new Nodes(options.settings);
    this.#poller = new Poller(this.#nodes, options);
    this.#claims = new Claims(options.claims);
    this.#reporter = new Reporter(this.#nodes, {
      delay: () => {
        if (this.#waitingSince !== undefined) {
          return Math.max(0, this.#waitingSince + 1000 * RESPONSE_DELAY_SECONDS - performance.now());
        }
        return this.#isDraining || this.#limits.size ? 0 : 1000 * OUTCOME_DELAY_SECONDS;
      },
      onAcknowledged: (lease) => {
        this.#limits.delete(lease);
        this.#wake();
      },
      warn: (message) => post({ kind: "warning", message }),
    });
  }

  /** Returns once the session is drained. Throws `Refused` if the cluster rejects the worker. */
  async run(): Promise<void> {
    setInterval(() => this.#checkTimeouts(), 1000);
    for (let failures = 0; !this.#isDrained;) {
      const poll = this.#nextPoll(), sentAt = performance.now(), freeSlots = this.#freeSlots;
      let response;
      try {
        this.#waitingSince = poll.wait ? sentAt : undefined;
        // A request for no tasks and without leases would deregister the worker.
        response = poll.max || poll.holding.length ? await this.#poller.poll(poll) : { leases: [], stop: [] };
      } catch (error) {
        // An invalid outcome may be the cause, which the reporter then finds.
        if (error instanceof Refused && !poll.outcomes.length) throw error;
        const message = `the lease request failed, and is retried: ${(error as Error).message}`;
        if (!failures++ && !this.#isDraining) this.post({ kind: "warning", message });
      } finally {
        this.#waitingSince = undefined;
      }
      this.#reporter.settle(poll.outcomes, response?.outcomes);
      if (!response) {
        // Only a request without unstarted tasks makes the cluster revoke the leases of a lost response.
        this.#releaseWaiting();
        await this.#until(() => this.#isDrained, backoff(failures) / 1000);
        continue;
      }
      failures = 0;
      const seconds = (performance.now() - sentAt) / 1000;
      this.#prefetch.recordResponse(response.leases.length - freeSlots, poll.prefetch, seconds);
      for (const { lease, reason } of response.stop) this.#stop(lease, reason);
      if (response.leases.length) await this.#accept(response.leases);
      else if (this.#canAdmit) await this.#admit();
      else if (!poll.max) await this.#until(() => this.#isDrained || this.#isOpen || this.#canAdmit, 1);
      else await this.#waitForPrefetched();
    }
    await this.#poller.deregister();
  }

  receive(message: ToLeaseThread): void {
    switch (message.kind) {
      case "finished":
        this.#finishedCount++;
        this.#finish(this.#attempts.get(message.lease)!, message.outcome);
        break;
      case "progress": {
        const request = { method: "POST", path: `/api/leases/${message.lease}/progress`, body: message.body };
        // Progress is only informative, and the next report replaces it.
        if (this.#attempts.has(message.lease)) this.#nodes.send(request, { seconds: 5 }).catch(() => {});
        break;
      }
      case "responsive":
        this.#isBlocked = false;
        break;
      case "drain":
        if (!this.#isDraining) void this.#poller.endPoll();
        this.#isDraining = true;
        this.#releaseWaiting();
    }
    this.#wake();
  }

  get #isDrained(): boolean {
    return this.#isDraining && !this.#attempts.size && !this.#reporter.unacknowledged.size;
  }

  get #runLimit(): number {
    return this.#limits.size ? Math.min(...this.#limits.values()) : Infinity;
  }

  get #freeSlots(): number {
    return Math.max(0, Math.min(this.options.concurrency, this.#runLimit) - this.#attempts.size);
  }

  /** Whether to request tasks. If all slots are busy, a node grants a task as soon as a listed lease ends. */
  get #isOpen(): boolean {
    if (this.#isDraining || this.#isBlocked || this.#deferred.length) return false;
    return this.#freeSlots > 0 || !this.#limits.size && this.#count((attempt) => !attempt.isLost) > 0;
  }

  /** A crash would also be blamed on the tasks whose outcomes it loses. Stuck handlers may never end, so they do not count. */
  get #canAdmit(): boolean {
    if (!this.#deferred.length || this.#isBlocked || this.#attempts.size >= this.options.concurrency) return false;
    return this.#count((attempt) => !attempt.isStuck) + this.#reporter.unacknowledged.size < this.#runLimit;
  }

  #count(matches: (attempt: Attempt) => boolean | undefined): number {
    return [...this.#attempts.values()].filter(matches).length;
  }

  #nextPoll(): Poll {
    const isOpen = this.#isOpen;
    const outcomes = isOpen ? this.#reporter.takeForLeaseRequest() : [], carried = new Set(outcomes);
    const unstarted = this.#deferred.map(({ lease }) => lease), started: string[] = [];
    const firstUndecided = this.#claims.firstUndecided;
    let position = 0;
    for (const [lease, attempt] of this.#attempts) {
      const hasSlot = position++ < this.options.concurrency || attempt.ticket < firstUndecided;
      attempt.isListed ||= hasSlot || !attempt.leased.prefetched;
      if (!attempt.isLost) (attempt.isListed ? started : unstarted).push(lease);
    }
    for (const outcome of this.#reporter.unacknowledged.values()) {
      if (outcome.isListed && !carried.has(outcome)) started.push(outcome.lease);
    }
    const holding = [...unstarted, ...started], freeSlots = this.#freeSlots;
    // The leases of the carried outcomes are listed again if the node cannot record those.
    const most = MAX_LEASES - outcomes.length, max = isOpen ? Math.min(holding.length + freeSlots, most) : 0;
    const mayPrefetch = isOpen && !this.#limits.size && (freeSlots > 0 || unstarted.length > 0);
    const prefetch = mayPrefetch ? Math.min(this.#prefetch.size, most - max) : 0;
    // A closed session waits here instead of at the node, so that it can request tasks as soon as it opens.
    const isImmediate = !isOpen || unstarted.length > 0 || outcomes.length > 0 && !freeSlots;
    const wait = isImmediate ? 0 : outcomes.length ? 1 : freeSlots ? 20 : 5;
    const stuckCount = this.#count((attempt) => attempt.isStuck);
    return { max, wait, holding, unstartedCount: unstarted.length, prefetch, stuckCount, outcomes };
  }

  /** Offers new leases to the main thread, and returns when the next request is due. */
  async #accept(leases: Leased[]): Promise<void> {
    const limited = this.#isDraining ? [] : leases.filter((leased) => leased.max_running);
    if (limited.length) this.#releaseWaiting();
    this.#deferred = [...this.#deferred, ...limited].sort((a, b) => a.max_running! - b.max_running!);
    for (const { lease, max_running } of limited) this.#limits.set(lease, max_running!);
    const ordinary = leases.filter((leased) => !limited.includes(leased));
    const room = this.#isDraining || limited.length ? 0 : Math.max(0, this.#runLimit - this.#attempts.size);
    for (const { lease } of ordinary.splice(room)) this.#reporter.add({ lease, members: NOT_STARTED, isListed: false });
    if (!ordinary.length) return;

    const start = performance.now(), finishedCount = this.#finishedCount;
    this.#offer(ordinary, false);
    await this.#waitForPrefetched();
    // The main thread may be further than the messages that have been read so far.
    await setImmediate();
    if (this.#attempts.size <= this.options.concurrency) {
      await this.#until(() => this.#freeSlots > 0 || this.#isDraining, SLOT_WAIT_SECONDS);
      const haveFinished = () => this.#finishedCount - finishedCount >= ordinary.length || !this.#attempts.size;
      await this.#until(haveFinished, LINGER_SECONDS);
    }
    this.#prefetch.recordWork(this.#finishedCount - finishedCount, (performance.now() - start) / 1000);
  }

  /** With a backlog, the next request is due shortly before the prefetched tasks run out. They are held only briefly. */
  #waitForPrefetched(): Promise<void> {
    const isDue = () => this.#attempts.size <= this.options.concurrency + (this.#prefetch.lowWaterMark ?? 0);
    return this.#until(isDue, BLOCKED_SECONDS);
  }

  #offer(leases: Leased[], isListed: boolean): void {
    this.post({ kind: "offer", leases, firstTicket: this.#nextTicket });
    for (const leased of leases) {
      const deadline = performance.now() + 1000 * (leased.task.timeout + (leased.prefetched ? HOLD_SECONDS : 0));
      this.#attempts.set(leased.lease, { leased, ticket: this.#nextTicket++, deadline, isListed });
    }
    const end = this.#nextTicket;
    setTimeout(() => {
      if (this.#claims.firstUndecided < end) this.#withdrawOffers();
    }, 1000 * (leases.at(-1)!.prefetched ? HOLD_SECONDS : BLOCKED_SECONDS));
  }

  /** Starts a deferred task. Its lease is extended first, so that the cluster is certain to count a crash against it. */
  async #admit(): Promise<void> {
    const leased = this.#deferred.shift()!, { lease } = leased;
    const body = JSON.stringify({ lease_seconds: this.options.leaseSeconds });
    const request = { method: "POST", path: `/api/leases/${lease}/extend`, body };
    const isExtended = await this.#nodes.send(request, { seconds: 3 }).then(() => true, () => false);
    if (isExtended && !this.#isDraining) this.#offer([leased], true);
    else this.#reporter.add({ lease, members: NOT_STARTED, isListed: true });
  }

  #withdrawOffers(): void {
    const first = this.#claims.withdraw(this.#nextTicket);
    if (first === this.#nextTicket) return;
    for (const attempt of this.#attempts.values()) if (attempt.ticket >= first) this.#finish(attempt, NOT_STARTED);
    this.#prefetch.pause();
    this.#isBlocked = true;
    this.post({ kind: "withdraw" });
    this.#wake();
  }

  #releaseWaiting(): void {
    this.#withdrawOffers();
    for (const { lease } of this.#deferred.splice(0)) {
      this.#reporter.add({ lease, members: NOT_STARTED, isListed: false });
    }
  }

  #finish({ leased: { lease }, isListed, isLost }: Attempt, members: string): void {
    this.#attempts.delete(lease);
    this.#reporter.add({ lease, members, isListed: !isLost && (isListed || members !== NOT_STARTED) });
  }

  #stop(lease: string, reason: StopReason): void {
    const attempt = this.#attempts.get(lease);
    if (this.#deferred.some((leased) => leased.lease === lease)) this.#releaseWaiting();
    if (!attempt) return;
    if (!attempt.isStopped) this.post({ kind: "stop", lease, reason });
    attempt.isStopped = true;
    attempt.isLost ||= reason === "lost";
  }

  /** The cluster also reports timeouts, but it may be unreachable. */
  #checkTimeouts(): void {
    for (const [lease, attempt] of this.#attempts) {
      const overdueSeconds = (performance.now() - attempt.deadline) / 1000;
      if (overdueSeconds > 0) this.#stop(lease, "timeout");
      if (overdueSeconds < TIMEOUT_GRACE_SECONDS || attempt.isStuck) continue;
      attempt.isStuck = attempt.isLost = true;
      this.#limits.delete(lease);
      const message =
        `the handler of task ${attempt.leased.task.id} ignores its timeout, and keeps its slot until it ends`;
      this.post({ kind: "warning", message });
    }
  }

  #until(isMet: () => boolean, seconds: number): Promise<void> {
    return new Promise((resolve) => {
      if (isMet()) return resolve();
      const end = () => {
        clearTimeout(timer);
        this.#wake = () => {};
        resolve();
      };
      const timer = setTimeout(end, 1000 * seconds);
      this.#wake = () => void (isMet() && end());
    });
  }
}
