/** A prefetched task that has not started after this long is returned to its queue. */
export const HOLD_SECONDS = 0.25;
const MAX_TASKS = 100;
/** The least and the most work that a request prefetches. Waking another worker for less would save no time. */
const MIN_WORK_SECONDS = 0.008, MAX_WORK_SECONDS = 0.1;
/** How long before a slot would be idle the next request is sent, at most. */
const MAX_LEAD_SECONDS = 0.05;
/** Returning tasks costs more than prefetching saves, so a worker that had to return some pauses prefetching. */
const PAUSE_SECONDS = 1;
/** The weight that earlier measurements of the rate keep. */
const DECAY = 0.75;

/**
 * Decides how many tasks a worker leases beyond its free slots. The number grows while there is a backlog, and otherwise
 * shrinks, so that a short burst is spread over all idle workers.
 *
 * It follows the measured rate of completions, and not the run time: handlers that compute gain nothing from more slots.
 */
export class PrefetchWindow {
  /** The number of waiting tasks at which the next request is due. Undefined unless there is a backlog. */
  lowWaterMark: number | undefined;
  #limit = 0;
  #finishedCount = 0;
  #busySeconds = 0;
  #pausedUntil = 0;

  get size(): number {
    if (performance.now() < this.#pausedUntil) return 0;
    const wanted = Math.max(this.#limit, this.#rate * MIN_WORK_SECONDS);
    return Math.floor(Math.min(wanted, this.#rate * MAX_WORK_SECONDS, MAX_TASKS));
  }

  get #rate(): number {
    return this.#finishedCount / this.#busySeconds || 0;
  }

  recordWork(finishedCount: number, seconds: number): void {
    this.#finishedCount = DECAY * this.#finishedCount + finishedCount;
    this.#busySeconds = DECAY * this.#busySeconds + seconds;
  }

  /** `count` is the number of tasks in a response beyond the free slots. It is negative if some slots stay free. */
  recordResponse(count: number, requested: number, seconds: number): void {
    const hasBacklog = count > 0 && count >= requested;
    this.#limit = count < 0 ? 0 : Math.max((hasBacklog ? 4 : 2) * count, this.#limit * 7 / 8, 4);
    const lead = Math.min(1.5 * seconds, MAX_LEAD_SECONDS);
    this.lowWaterMark = hasBacklog ? Math.ceil(Math.min(lead * this.#rate, count / 2)) : undefined;
  }

  pause(): void {
    this.#limit = 0;
    this.lowWaterMark = undefined;
    this.#pausedUntil = performance.now() + 1000 * PAUSE_SECONDS;
  }
}
