// The worker of the conformance suite. Its handler behaves like the functions of conformance/programs/tasks.py.
import { appendFileSync, existsSync } from "node:fs";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { task, Worker } from "apus";

/** Blocks the event loop as a computation would, but leaves the processor to the other trials. */
function blockWhileBusy() {
  while (existsSync("busy") && !existsSync("gate")) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200);
}

const worker = new Worker({ concurrency: 8, stopSeconds: Number(process.argv[2]) });
worker.handle(task("plain"), async ({ path, seconds, kills, cleanup }, { signal }) => {
  appendFileSync(`${path}.started`, "\n");
  try {
    if (kills) await sleep(200).then(() => process.kill(process.pid, "SIGKILL"));
    if (seconds !== undefined) await sleep(seconds * 1000, null, { signal });
    else while (!existsSync("gate")) await sleep(200, null, { signal }).then(blockWhileBusy);
  } finally {
    if (cleanup) await sleep(cleanup * 1000).then(() => appendFileSync(`${path}.ended`, "\n"));
  }
  appendFileSync(`${path}.finished`, "\n");
});
await worker.runUntilSignal();
