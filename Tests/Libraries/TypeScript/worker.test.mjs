import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Failure, PermanentError, RetryAfter, task, Worker } from "apus";
import {
  client,
  dateSchema,
  echo,
  newType,
  range,
  schema,
  startProxy,
  startWorker,
  uniqueName,
  until,
} from "./support.mjs";

const QUICK_RETRY = { maxRetries: 1, retry: { backoff: "none" } };
const run = async (call) => await (await client.submit(call)).wait();
const throwing = (error) => () => Promise.reject(error);

// The tests run one at a time, because their proxies share this thread with handlers that block it.
describe("a worker", () => {
  it("passes the task to its handler, and applies the schemas on the receiving side", async (test) => {
    const type = newType({ payload: dateSchema, result: dateSchema, queue: "dates", metadata: { user: "Ann" } });
    let seen;
    startWorker(test, type, (date, { id, type, queue, attempt, isLastAttempt, metadata, checkpoint }) => {
      seen = { id, type, queue, attempt, isLastAttempt, metadata, checkpoint };
      return new Date(date.getTime() + 1).toISOString();
    }, { queues: ["dates"] });
    const handle = await client.submit(type.call(new Date(5).toISOString()));
    assert.deepEqual(await handle.result(), new Date(6));
    const fixed = { queue: "dates", attempt: 1, isLastAttempt: false, metadata: { user: "Ann" }, checkpoint: null };
    assert.deepEqual(seen, { id: handle.id, type: type.name, ...fixed });
  });

  it("reports whatever a handler throws or returns", async (test) => {
    const cause = Object.assign(new TypeError("no paper"), { config: { authorization: "secret" } });
    const renamed = new Error("torn");
    assert.ok(renamed.stack);
    renamed.message = "page 2: torn";
    // The handler, and the task's number of attempts, error type and message.
    const cases = [
      [throwing(new Error("jammed", { cause })), 2, "Error", /^Error: jammed\n +at .*Caused by: TypeError: no paper/s],
      [throwing(new PermanentError("gone")), 1, "PermanentError", /^gone$/],
      [throwing(new Failure("busy", { type: "printer_busy" })), 2, "printer_busy", /^busy$/],
      [throwing(new Failure("🐦".repeat(5000) + "\ud800", { type: "é\n".repeat(50) })), 2, /^é/, /^(🐦)+$/u],
      [throwing(new AggregateError([cause])), 2, "AggregateError", /Caused by: TypeError: no paper/],
      [throwing(renamed), 2, "Error", /^page 2: torn\n/],
      [throwing({ status: 500, token: "secret" }), 2, "Error", /^an object with the keys status, token$/],
      [throwing(Object.assign(new PermanentError(""), { message: 404 })), 1, "PermanentError", /^404$/],
      [throwing(null), 2, "Error", /^null$/],
      [throwing(""), 2, "Error", /^/],
      [() => ({ at: new Date() }), 1, "invalid_result", /^result\.at is a Date/],
      [() => "x".repeat(16 << 20), 1, "result_too_large", /the limit is/],
    ];
    const type = newType(QUICK_RETRY), { errors } = startWorker(test, type, (index) => cases[index][0]());
    for (const [index, [, attempts, errorType, message]] of cases.entries()) {
      const { id, status, attempt, error } = await run(type.call(index));
      assert.deepEqual([status, attempt], ["failed", attempts]);
      assert.match(error.type, RegExp(errorType));
      assert.match(error.message, message);
      assert.doesNotMatch(error.message, /secret/);
      assert.equal(errors.filter(([, context]) => context?.id === id).length, attempts);
    }
  });

  it("retries a payload that it cannot read, without calling the handler", async (test) => {
    const type = newType({ payload: dateSchema }), errors = [];
    startWorker(test, type, () => assert.fail("called"));
    for (const payload of [1, { "apus:encoded": "AAAA" }]) {
      const { attempt, error } = await run(task(type.name).call(payload, QUICK_RETRY));
      errors.push(`${attempt} ${error.type}: ${error.message}`);
    }
    assert.equal(errors[0], "2 invalid_payload: payload: expected text");
    assert.match(errors[1], /^2 undecodable: the payload is encrypted/);
  });

  it("accepts schemas that expect undefined", async (test) => {
    const nothing = schema((value) => assert.equal(value, undefined)),
      type = newType({ payload: nothing, result: nothing });
    startWorker(test, type, (payload) => assert.equal(payload, undefined));
    assert.equal(await (await client.submit(type.call())).result(), undefined);
  });

  it("delays a retry as the handler asks", async (test) => {
    const type = newType(QUICK_RETRY);
    startWorker(test, type, throwing(new RetryAfter(1e9, "rate limit")));
    const { id } = await client.submit(type.call());
    const { runAt } = await until(() => client.get(id).then((task) => task.status === "scheduled" && task));
    assert.equal(Math.round((new Date(runAt) - Date.now()) / 3600_000), 24);
  });

  it("returns a large result, also to a dependent task", async (test) => {
    const type = newType();
    startWorker(test, type, async (size, { parents }) => {
      return size ? "x".repeat(size) : (await parents()).map(({ result }) => result.length);
    });
    const handles = await client.submitMany([type.call(3), type.call(3 << 20)]);
    assert.equal((await handles[1].result()).length, 3 << 20);
    assert.deepEqual((await run(type.call(0, { dependsOn: handles.map(({ id }) => id) }))).result, [3, 3 << 20]);
  });

  it("continues from a checkpoint, and reports the latest progress", async (test) => {
    const type = newType(QUICK_RETRY);
    startWorker(test, type, async (_, { id, checkpoint, save, progress }) => {
      if (checkpoint) return checkpoint;
      await save({ page: 1 });
      await save({ page: 2n ** 60n });
      for (const page of range(100)) progress(page / 100, page);
      await until(async () => (await client.get(id)).progress?.note === "99");
      throw new Error("again");
    });
    const { result } = await run(type.call());
    assert.deepEqual(result, { page: 2n ** 60n });
  });

  it("tells a handler why it is stopped", async (test) => {
    const type = newType({ maxRetries: 0 }), reasons = {}, started = new Set();
    const worker = startWorker(test, type, async (name, { signal }) => {
      started.add(name);
      if (!signal.aborted) await once(signal, "abort");
      reasons[name] = signal.reason.reason;
      throw new Failure("wrapped", { cause: signal.reason });
    });
    const handles = await client.submitMany([
      type.call("cancelled"),
      type.call("timeout", { timeoutSeconds: 3 }),
      type.call("shutdown", { delivery: "at_most_once" }),
    ]);
    await until(() => started.size === 3);
    await client.cancel(handles[0].id);
    assert.equal((await handles[0].wait()).status, "cancelled");
    assert.equal((await handles[1].wait()).error.type, "timeout");
    await worker.stop(0.1);
    assert.equal((await handles[2].wait()).error.type, "interrupted");
    assert.deepEqual(reasons, { cancelled: "cancelled", timeout: "timeout", shutdown: "shutdown" });
  });

  it("fills its slots and no more", async (test) => {
    const type = newType();
    let running = 0, most = 0;
    startWorker(test, type, async () => {
      most = Math.max(most, ++running);
      await until(() => most >= 3).then(() => sleep(1));
      running--;
    }, { concurrency: 3 });
    await Promise.all((await client.submitMany(range(200).map(() => type.call()))).map((handle) => handle.result()));
    assert.equal(most, 3);
  });

  it("gives a handler all appended payloads", async (test) => {
    const type = newType({ payload: dateSchema, unique: { key: uniqueName(), onRepeat: "append" } });
    const handle = await client.submit(type.call("2001-01-01"));
    await client.submit(type.call("2002-01-01"));
    startWorker(test, type, (dates) => dates.map((date) => date.getUTCFullYear()), { isAppended: true });
    assert.deepEqual(await client.handle(handle.id).result(), [2001, 2002]);
  });

  it("sends its lease with the submissions of a handler", async (test) => {
    const type = newType(), proxy = await startProxy(test), inner = new Client({ urls: proxy.url });
    startWorker(test, type, async () => void await inner.submit(echo(1)));
    await run(type.call());
    await inner.submit(echo(2));
    assert.deepEqual(proxy.requests.map(({ headers }) => "apus-caller-lease" in headers), [true, false]);
  });

  it("warns once of an outage, and then reports the result that it has kept", async (test) => {
    let isDown = false, count = 0;
    const type = newType(), outage = until(() => isDown).then(() => null);
    const proxy = await startProxy(test, async (_, forward) => {
      // The outage also ends the poll that is waiting when it begins.
      return isDown ? null : await (count ? forward() : Promise.race([forward(), outage]));
    });
    const { errors } = startWorker(test, type, () => (isDown = !count, ++count), { urls: proxy.url });
    const handle = await client.submit(type.call());
    await until(() => errors.length && proxy.requests.length > 6);
    assert.deepEqual(errors.map(([{ message }, context]) => [/is retried/.test(message), context]), [[
      true,
      undefined,
    ]]);
    isDown = false;
    assert.deepEqual([await handle.result(), count], [1, 1]);
  });

  it("fails only the task whose result is rejected", async (test) => {
    const type = newType();
    const proxy = await startProxy(
      test,
      ({ body }, forward) => body.includes('"result":"bad"') ? { status: 413 } : forward(),
    );
    const handles = await client.submitMany(["good", "bad", "good"].map((text) => type.call(text)));
    startWorker(test, type, (text) => text, { urls: proxy.url });
    const tasks = await Promise.all(handles.map((handle) => handle.wait()));
    assert.deepEqual(tasks.map(({ result, error }) => result ?? error.type), ["good", "result_refused", "good"]);
  });

  it("does not poll in a loop while it waits for a handler to end", async (test) => {
    const type = newType(), proxy = await startProxy(test);
    let stopped;
    const worker = startWorker(test, type, async () => {
      const count = proxy.requests.length;
      stopped = worker.stop();
      await sleep(1000);
      return proxy.requests.length - count;
    }, { urls: proxy.url });
    assert.ok((await run(type.call())).result < 20);
    await stopped;
  });

  it("deregisters when it stops", async (test) => {
    const type = newType(), worker = startWorker(test, type, () => {});
    const isListed = async () =>
      JSON.stringify((await client.request("GET", "/api/workers")).workers).includes(type.name);
    await until(isListed);
    await worker.stop();
    // Otherwise it would stay listed for ten minutes.
    await until(async () => !await isListed());
  });

  it("throws if its token may not lease tasks", async () => {
    const { token } = await client.request("POST", `/api/tokens/${uniqueName()}`, { scopes: ["submit"] });
    await assert.rejects(new Worker({ token }).handle(newType(), () => {}).run(), { name: "Refused", status: 403 });
  });

  it("rejects wrong use", async () => {
    const type = newType();
    assert.throws(() => new Worker({ concurrency: 1001 }), /concurrency must be a number from 1 to 1000/);
    assert.throws(() => new Worker().handle(type, () => {}).handle(type, () => {}), /has a handler already/);
    assert.throws(() => new Worker().handle("resize", () => {}), /expected a type from `task`/);
    await assert.rejects(new Worker().run(), /no handlers/);
  });

  it("does not start after it was stopped", { timeout: 60_000 }, async () => {
    const worker = new Worker().handle(newType(), () => {});
    await worker.stop();
    assert.equal(await worker.run(), undefined);
  });
});

it("a handler reads every page of a large group of parents", async (test) => {
  const type = newType(), proxy = await startProxy(test);
  startWorker(test, type, async (_, { parents }) => (await parents()).map(({ result }) => Number(result)), {
    urls: proxy.url,
  });
  const tasks = range(999).map((index) => ({
    ref: `part${index}`,
    group: "parts",
    ...echo(`${index}`.padEnd(2000)),
  }));
  const workflow = await client.submitWorkflow({
    tasks: [...tasks, { ref: "all", afterGroup: "parts", ...type.call() }],
  });
  assert.deepEqual(await client.handle(workflow.steps.all).result(), range(999));
  assert.ok(proxy.requests.some(({ url }) => url.includes("/parents?cursor=")));
});

it("a worker with the most slots runs a larger backlog", async (test) => {
  const type = newType();
  let count = 0;
  const isFull = until(() => count >= 1000);
  const { errors } = startWorker(test, type, () => (count++, isFull), { concurrency: 1000 });
  await client.submitMany(range(2500).map(() => type.call()));
  await until(() => count === 2500);
  assert.deepEqual(errors, []);
});

it("an error cannot control the terminal or forge a log line", async (test) => {
  const type = newType({ maxRetries: 0 }), { mock } = test.mock.method(console, "error", () => {});
  startWorker(test, type, throwing("\x1b[2J%s\napus: forged"), { onError: undefined });
  const { id } = await run(type.call());
  const line = `attempt 1 of task ${id} (${type.name}) failed: \\x1b[2J%s\n  apus: forged`;
  assert.deepEqual(mock.calls.map((call) => call.arguments), [["apus: %s", line]]);
});
