// The programs that test_typescript.py starts: node programs.mjs NAME
import assert from "node:assert/strict";
import { appendFileSync, existsSync } from "node:fs";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, task, Worker } from "apus";
import { randomValues } from "./random-values.mjs";

const numbered = task("numbered"), pause = new Int32Array(new SharedArrayBuffer(4));

await {
  async echo() {
    console.log(await (await new Client().submit({ type: "echo", payload: "hello" })).result());
  },

  mirror: () => new Worker().handle(task("typescript_mirror"), (payload) => payload).runUntilSignal(),

  /** The first worker gives up on its handler. The handler of the second ends only after that. */
  async twoWorkers() {
    const client = new Client(), hanging = task("hanging"), patient = task("patient");
    await client.submitMany([
      hanging.call(),
      patient.call(null, { delivery: "at_most_once", idempotencyKey: "patient" }),
    ]);
    let startCount = 0;
    const start = () => {
      if (++startCount < 2) return;
      // As npm does after Ctrl-C.
      process.emit("SIGINT", "SIGINT");
      process.emit("SIGINT", "SIGINT");
    };
    const first = new Worker({ stopSeconds: 0 }).handle(hanging, () => (start(), sleep(1e6))).runUntilSignal();
    await new Worker().handle(patient, () => (start(), first.then(() => sleep(500)))).runUntilSignal();
    assert.fail("the process must exit, because a handler is still running");
  },

  async submitToPython() {
    const values = randomValues(3, 500), mirror = task("python_mirror");
    const handles = await new Client().submitMany(values.map((value) => mirror.call({ value })));
    assert.deepEqual(await Promise.all(handles.map((handle) => handle.result())), values);
  },

  /** Logs the start of each task. The number in the second argument blocks the event loop until the file `gate` exists. */
  numbered: (blockingNumber) =>
    new Worker({ concurrency: blockingNumber ? 1 : 10, leaseSeconds: blockingNumber ? 30 : 10 }).handle(
      numbered,
      async (number) => {
        appendFileSync("started", `${number} ${process.pid}\n`);
        while (`${number}` === blockingNumber && !existsSync("gate")) Atomics.wait(pause, 0, 0, 20);
        return await sleep(2, number);
      },
    ).runUntilSignal(),

  /** Odd numbers are at-most-once tasks. Checks that every task ends, and that only an at-most-once task is interrupted. */
  async submitNumbered(count) {
    const client = new Client({ timeoutSeconds: 120 }), handles = [];
    const call = (number) => numbered.call(number, { delivery: number % 2 ? "at_most_once" : "at_least_once" });
    while (handles.length < count) {
      handles.push(...await client.submitMany(Array.from({ length: 200 }, (_, index) => call(handles.length + index))));
    }
    const entries = handles.entries();
    await Promise.all(Array.from({ length: 16 }, async () => {
      for (const [number, handle] of entries) {
        const { result, error } = await handle.wait({ timeoutSeconds: 120 });
        if (number % 2 && error?.type === "interrupted") console.log(number);
        else assert.equal(result, number);
      }
    }));
  },
}[process.argv[2]](process.argv[3]);
