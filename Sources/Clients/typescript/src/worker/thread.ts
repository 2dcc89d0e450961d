/** The entry point of the lease thread. */

import process from "node:process";
import { parentPort, workerData } from "node:worker_threads";
import { Refused } from "../errors.js";
import type { ToLeaseThread, ToMainThread } from "./messages.js";
import { Session } from "./session.js";

const post = (message: ToMainThread) => parentPort!.postMessage(message);
const session = new Session(workerData, post);
parentPort!.on("message", (message: ToLeaseThread) => session.receive(message));
try {
  await session.run();
} catch (error) {
  // An uncaught error would lose its class on the way to the main thread.
  if (!(error instanceof Refused)) throw error;
  post({ kind: "refused", problem: error.problem });
}
// This ends only the thread.
process.exit();
