import { constants } from "node:os";
import process from "node:process";

const SIGNALS = ["SIGTERM", "SIGINT"] as const;
/** Under `npm start`, one Ctrl-C can arrive twice: from the terminal, and from npm. */
const DUPLICATE_MILLISECONDS = 100;

interface Stoppable {
  run(): Promise<void>;
  stop(seconds?: number): Promise<void>;
}

/** The workers of a process share these, so that one does not cut the shutdown of another short. */
let runningCount = 0, exitCode: number | undefined;

/** See `Worker.runUntilSignal`. */
export async function runUntilSignal(worker: Stoppable, hasRunningHandlers: () => boolean): Promise<void> {
  let firstSignalAt: number | undefined;
  const listener = (signal: typeof SIGNALS[number]) => {
    const isSecond = performance.now() - (firstSignalAt ??= performance.now()) > DUPLICATE_MILLISECONDS;
    if (isSecond) exitCode = 128 + constants.signals[signal];
    void worker.stop(isSecond ? 0 : undefined);
  };
  for (const signal of SIGNALS) process.on(signal, listener);
  runningCount++;
  try {
    await worker.run();
  } finally {
    runningCount--;
    for (const signal of SIGNALS) process.off(signal, listener);
  }
  if (hasRunningHandlers()) exitCode ??= 0;
  if (exitCode !== undefined && !runningCount) process.exit(exitCode);
}
