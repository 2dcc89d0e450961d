// The counterpart of the Python clients and workers in ../compare. It uses the same commands and the same job log.
//   node bench.mjs worker URL SLOTS | clients URL...
import { openSync, writeSync } from "node:fs";
import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, task, Worker } from "apus";

const work = task("work");
const PAYLOAD = "x".repeat(100), WARM_UP_JOBS = 10, NUMBERS_PER_CLIENT = 1e7;
const now = () => Number(process.hrtime.bigint()) / 1e9;
const range = (length) => Array.from({ length }, (_, index) => index);

async function runWorker(url, slots) {
  const log = openSync("jobs.log", "a");
  await new Worker({ urls: url, concurrency: Number(slots) }).handle(work, async ({ number, submitted, duration }) => {
    const started = now();
    if (duration) await sleep(duration * 1000);
    writeSync(log, `${number} ${submitted} ${started} ${now()}\n`);
  }).runUntilSignal();
}

/** As in `clients.py`, each client numbers its jobs consecutively within its own range, starting with the warm-up jobs. */
async function warmUp(load, index, client) {
  let number = load.first_number + index * NUMBERS_PER_CLIENT;
  const job = (submitted) => work.call({ number: number++, submitted, duration: load.job_ms / 1000, payload: PAYLOAD });
  for (const _ of range(WARM_UP_JOBS)) await client.submit(job(0));
  return async function measure() {
    const start = now(), latencies = [];
    let count = 0;
    for (let submitted; (submitted = now()) < start + load.seconds && count < load.max_jobs; count += load.batch || 1) {
      await (load.batch
        ? client.submitMany(range(load.batch).map(() => job(submitted)))
        : client.submit(job(submitted)));
      latencies.push(now() - submitted);
    }
    return { count, seconds: now() - start, cpu: 0, latencies };
  };
}

/** Like a web service, one process has all submitters, and they share a client for each node. */
async function runClients(urls) {
  const clients = urls.map((url) => new Client({ urls: url }));
  const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
  for (let line; (line = (await lines.next()).value);) {
    const load = JSON.parse(line);
    const submitters = await Promise.all(
      range(load.clients).map((index) => warmUp(load, index, clients[index % clients.length])),
    );
    console.log("ready");
    await lines.next();
    const before = process.cpuUsage(), reports = await Promise.all(submitters.map((measure) => measure()));
    const { user, system } = process.cpuUsage(before);
    reports[0].cpu = (user + system) / 1e6;
    console.log(JSON.stringify(reports));
    await lines.next();
    console.log("ended");
  }
}

const [role, ...rest] = process.argv.slice(2);
await (role === "worker" ? runWorker(...rest) : runClients(rest));
