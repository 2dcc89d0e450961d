import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { Client, Refused, task } from "apus";
import { client, dateSchema, echo, never, newType, range, startProxy, uniqueName, until, urls } from "./support.mjs";

const LATER = { delaySeconds: 3600 };
const tasksOfQueue = async (queue) => (await client.request("GET", `/api/tasks?queue=${queue}`)).tasks;

describe("submissions", { concurrency: true }, () => {
  it("pass every option", async () => {
    const parent = await client.submit(echo(1, LATER)), runAt = new Date(Date.now() + 3600_000);
    const type = newType({ queue: "default-of-type", maxRetries: 7, priority: 2 });
    const { id } = await client.submit(type.call({ keepCase: [2n ** 64n] }, {
      queue: undefined,
      priority: "high",
      runAt,
      expiresInSeconds: 7200,
      timeoutSeconds: 1.5,
      retry: { backoff: "linear", baseSeconds: 2, maxSeconds: 9, jitter: 0 },
      idempotencyKey: uniqueName(),
      idempotencyWindowSeconds: 60,
      fairnessKey: "tenant",
      dependsOn: [parent.id, { signal: "go" }],
      onDependencyFailure: "run",
      resultTtlSeconds: 77,
      metadata: { keepCase: "yes" },
      submittedBy: "Ann",
    }));
    const stored = await client.get(id);
    const expected = {
      taskType: type.name,
      payload: { keepCase: [2n ** 64n] },
      queue: "default-of-type",
      maxRetries: 7,
      priority: 8,
      timeout: 1.5,
      fairnessKey: "tenant",
      resultTtl: 77,
      metadata: { keepCase: "yes" },
      submittedBy: "Ann",
    };
    assert.deepEqual({ ...stored, ...expected }, stored);
    // A node stores the time as a delay, so forwarding adds a little.
    assert.equal(Math.floor((new Date(stored.runAt) - runAt) / 60_000), 0);
    for (
      const options of [
        { delivery: "at_most_once", expiresAt: runAt, orderingKey: uniqueName() },
        { unique: { key: uniqueName(), onRepeat: "keep", until: 3600 } },
        { unique: { key: uniqueName(), onRepeat: "replace", atMostSeconds: 7200 }, ...LATER },
        { unique: { key: uniqueName(), onRepeat: "append", size: 5 }, ...LATER },
      ]
    ) {
      const [first, second] = [await client.submit(type.call(1, options)), await client.submit(type.call(2, options))];
      assert.equal(first.id === second.id, "unique" in options);
    }
    const unique = { key: uniqueName(), onRepeat: "append", alignSeconds: 3600 };
    const aligned = await client.get((await client.submit(type.call(1, { unique }))).id);
    assert.equal(Math.round(new Date(aligned.runAt) / 60_000) % 60, 0);
  });

  it("report the field that the cluster rejects", async () => {
    await assert.rejects(client.submit(echo(1, { priority: 11 })), {
      name: "Refused",
      status: 422,
      message: /priority/,
    });
    await assert.rejects(client.submit(echo(1, { maxRetry: 1 })), { name: "Refused", message: /max_retry/ });
    await assert.rejects(client.submit({ type: uniqueName() }), { name: "Refused", message: /unknown task type/ });
    await assert.rejects(client.submit(echo(1, { idempotencyKey: 42 })), {
      name: "Refused",
      message: /idempotency_key/,
    });
    await assert.rejects(client.submit(echo("x".repeat(1 << 20))), Refused);
  });

  it("send nothing if a value is invalid", async (test) => {
    const proxy = await startProxy(test),
      client = new Client({ urls: proxy.url }),
      type = newType({ payload: dateSchema });
    const invalid = (message) => ({ name: "InvalidValue", message });
    await assert.rejects(client.submit(type.call(1)), invalid("task.payload: expected text"));
    await assert.rejects(client.submit(echo(1, { runAt: new Date(NaN) })), invalid("task.runAt is an invalid Date"));
    await assert.rejects(
      client.submitMany([...range(1000).map(() => echo(1)), echo(NaN)]),
      invalid(/^tasks\[1000\]\.payload is NaN/),
    );
    await assert.rejects(
      client.submitWorkflow({ chain: [echo(1), type.call(1)] }),
      invalid(/^workflow\.chain\[1\]\.payload/),
    );
    await assert.rejects(client.submit(type), { name: "TypeError", message: /expected a call/ });
    await assert.rejects(client.submit(echo(1), LATER), {
      name: "TypeError",
      message: /^delaySeconds is not a request/,
    });
    await assert.rejects(client.cancel(""), { name: "TypeError", message: /expected a task ID/ });
    await assert.rejects(client.request("GET", "/livez", undefined, { headers: { Note: "a\nb" } }), TypeError);
    assert.deepEqual(proxy.requests, []);
  });

  it("accept any name that the cluster does", async () => {
    for (const name of ['a "b", c', "größe", "x".repeat(63)]) {
      assert.equal((await client.get((await client.submit(task(name).call())).id)).taskType, name);
    }
    for (const name of ["", "x".repeat(64), "a\nb", "apus.x"]) assert.throws(() => task(name), RangeError);
  });

  it("are split into batches by count and by size, and keep their order", async (test) => {
    const proxy = await startProxy(test), client = new Client({ urls: proxy.url });
    const payloads = [...range(1001), ...range(5).map((index) => `${index}`.repeat(1e6))];
    const handles = await client.submitMany(payloads.map((payload) => echo(payload)));
    assert.deepEqual(proxy.requests.map(({ body }) => JSON.parse(body).length).slice(0, 3), [1000, 5, 1]);
    assert.deepEqual(await Promise.all(handles.map((handle) => handle.result())), payloads);
    assert.deepEqual(await client.submitMany([]), []);
  });

  it("tell which tasks of a failed batch were accepted", async () => {
    const error = await client.submitMany([echo(0), echo(1, { priority: 11 }), echo(2)]).catch((error) => error);
    assert.match(error.message, /^2 of 3 tasks were confirmed: tasks\[1\].*priority/);
    assert.deepEqual(await Promise.all(error.handles.map((handle) => handle?.result())), [0, undefined, 2]);
    assert.equal(error.cause.status, 422);
  });

  it("of a workflow name its steps, and run its compensations", async () => {
    const queue = uniqueName();
    const done = await client.submitWorkflow({ tasks: [{ ref: "firstStep", ...echo(1) }], gather: echo(2) });
    assert.equal((await done.wait()).status, "completed");
    assert.equal(await client.handle(done.steps.firstStep).result(), 1);
    const undone = await client.submitWorkflow({
      chain: [{ ...echo(1), compensate: echo("undo", { queue }) }, { type: "fail", maxRetries: 0 }],
      onTaskFailure: "stop",
    });
    await assert.rejects(undone.result(), { name: "TaskFailed" });
    assert.equal((await tasksOfQueue(queue)).length, 1);
  });

  it("of a schedule replace it", async (test) => {
    const name = uniqueName(), type = newType(), path = `/api/schedules/${name}`;
    test.after(() => client.request("DELETE", path));
    await client.schedule(name, { intervalSeconds: 3600, jitterSeconds: 5, task: type.call(1) });
    await client.schedule(name, { cron: "0 3 * * *", timeZone: "Europe/Paris", catchUp: "one", task: type.call(2) });
    const { time_zone, task } = await client.request("GET", path);
    assert.deepEqual([time_zone, task.task_type, task.payload], ["Europe/Paris", type.name, 2]);
  });

  it("to a topic reach its subscription", async () => {
    const name = uniqueName();
    await client.request("PUT", `/api/subscriptions/${name}`, { topic: name, task: { task_type: "echo" } });
    const tasks = await until(async () => (await client.publish(name, { orderId: 8 }, { priority: 9 })).tasks[0]);
    assert.equal(tasks.subscription, name);
    assert.deepEqual(await client.handle(tasks.id).result(), { orderId: 8 });
  });

  it("use keys that the node is responsible for, even after a response without that advice", async (test) => {
    const advice = [];
    const proxy = await startProxy(test, async (_, forward) => {
      const response = await forward();
      advice.push(response.headers["apus-key-shards"]);
      return response;
    });
    const client = new Client({ urls: proxy.url }), type = newType(LATER);
    // A node gives its advice only when it has to forward a submission.
    await until(() => client.submit(type.call()).then(() => advice.pop()));
    advice.length = 0;
    for (const _ of range(30)) await client.submit(type.call());
    assert.deepEqual(advice.filter(Boolean), []);
  });
});

describe("a handle", { concurrency: true }, () => {
  it("waits for a signal", async () => {
    const signal = uniqueName(), handle = await client.submit(echo(1, { dependsOn: [{ signal }] }));
    assert.equal((await client.get(handle.id)).status, "blocked");
    await client.signal(signal, { paid: 12 }, { ttlSeconds: 60 });
    assert.equal(await handle.result({ timeoutSeconds: Infinity }), 1);
  });

  it("reports a cancellation, which may be repeated", async () => {
    const [waiting, ended] = await client.submitMany([echo(1, LATER), echo(2)]);
    await client.cancel(waiting.id);
    await client.cancel(waiting.id);
    await assert.rejects(waiting.result(), (error) => error.name === "TaskFailed" && error.task.status === "cancelled");
    await ended.wait();
    await assert.rejects(client.cancel(ended.id), { name: "Refused", status: 409 });
    await assert.rejects(client.get("../cluster"), Refused);
  });

  it("is not delayed by many unfinished waits, and is aborted with the signal's reason", async () => {
    const unfinished = await client.submit(echo(1, LATER)), abort = new AbortController(), own = new Client();
    const waits = Promise.allSettled(range(200).map(() => own.handle(unfinished.id).wait({ signal: abort.signal })));
    assert.equal(await (await own.submit(echo(2))).result(), 2);
    abort.abort("enough");
    assert.deepEqual(new Set((await waits).map(({ reason }) => reason)), new Set(["enough"]));
  });

  it("does not return an encrypted result", async () => {
    const handle = await client.submit(echo({ "apus:encoded": "AAAA" }));
    await assert.rejects(handle.result(), { name: "Undecodable", message: /result is encrypted/ });
  });
});

// These tests have short timeouts, so they run one at a time and do not depend on how quickly a node responds.
describe("a wait", () => {
  const scheduledTask = async () => {
    const { id } = await client.submit(echo(1, LATER));
    return { status: 200, body: JSON.stringify(await client.request("GET", `/api/tasks/${id}`)) };
  };

  it("may be queued for longer than the client's timeout", async (test) => {
    const proxy = await startProxy(test, never), slow = new Client({ urls: proxy.url, timeoutSeconds: 0.1 });
    // The first 64 requests take all turns until they time out.
    const waits = await Promise.allSettled(range(129).map(() => slow.handle("1").wait({ timeoutSeconds: Infinity })));
    assert.deepEqual(new Set(waits.map(({ reason }) => reason.name)), new Set(["Unavailable"]));
    assert.deepEqual(waits.filter(({ reason }) => /behind 64/.test(reason.message)), []);
  });

  for (const [name, responseCount] of [["responds", Infinity], ["freezes", 1]]) {
    it(`times out with the last known state if the node ${name}`, async (test) => {
      const response = await scheduledTask();
      const proxy = await startProxy(test, () => proxy.requests.length > responseCount ? never() : response);
      const wait = new Client({ urls: proxy.url }).handle("1").wait({ timeoutSeconds: 1 });
      await assert.rejects(wait, { name: "WaitTimedOut", message: /still scheduled/ });
    });
  }
});

describe("failover", { concurrency: true }, () => {
  const faults = {
    "closes the connection": () => null,
    "is frozen": never,
    "is a proxy's error page": () => ({ status: 404, body: "<h1>Not Found</h1>" }),
    "is a proxy's login page": () => ({ status: 200, body: "{}" }),
    "is behind a gateway's rate limit": () => ({ status: 429, body: '{"message": "Too Many Requests"}' }),
    "is unavailable": () => ({ status: 503, body: '{"detail": "later"}' }),
  };
  for (const [name, fault] of Object.entries(faults)) {
    it(`creates no duplicate if a node that has accepted the task ${name}`, async (test) => {
      const proxy = await startProxy(test, (_, forward) => forward().then(fault)), queue = uniqueName();
      const call = echo(1, { queue, ...LATER }), ids = [];
      for (const submit of [(client) => client.submit(call), async (client) => (await client.submitMany([call]))[0]]) {
        // A client starts at a random node.
        for (proxy.requests.length = 0; !proxy.requests.length;) {
          const client = new Client({ urls: [proxy.url, urls[1]] });
          ids.push((await submit(client)).id);
          // The client stays with the other node. Unlike `get`, `request` does not leave a node that is only slow.
          await client.request("GET", `/api/tasks/${ids.at(-1)}`);
          assert.ok(!proxy.requests.some(({ url }) => url.includes(ids.at(-1))));
        }
      }
      assert.deepEqual((await tasksOfQueue(queue)).map(({ id }) => id).sort(), ids.sort());
    });
  }

  it("ends at the timeout with the node's explanation", async (test) => {
    const proxy = await startProxy(test, faults["is unavailable"]);
    const submission = new Client({ urls: proxy.url, timeoutSeconds: 3 }).submit(echo(1));
    await assert.rejects(submission, { name: "Unavailable", message: /127\.0\.0\.1:\d+: later/ });
    assert.ok(proxy.requests.length > 1);
  });

  it("keeps requests beyond 64 in the client, where they can time out or be aborted", async (test) => {
    const proxy = await startProxy(test, never),
      client = new Client({ urls: proxy.url }),
      abort = new AbortController();
    const requests = Promise.allSettled(range(70).map(() => client.submit(echo(1), { signal: abort.signal })));
    await until(() => proxy.requests.length >= 64);
    await assert.rejects(client.get("1", { timeoutSeconds: 0.1 }), { name: "Unavailable", message: /behind 64/ });
    abort.abort("enough");
    assert.deepEqual([proxy.requests.length, ...new Set((await requests).map(({ reason }) => reason))], [64, "enough"]);
  });
});

it("a restricted token allows only its queue", async () => {
  const { token } = await client.request("POST", `/api/tokens/${uniqueName()}`, {
    scopes: ["submit"],
    queues: ["mail"],
  });
  const restricted = new Client({ token: `${token}\n` });
  assert.equal(await (await restricted.submit(echo(1, { queue: "mail" }))).result(), 1);
  await assert.rejects(restricted.submit(echo(1)), { name: "Refused", status: 403 });
});

it("the login and the path of a URL are sent to a reverse proxy", async (test) => {
  const proxy = await startProxy(test, () => ({ status: 200, body: "1" })), { host } = new URL(proxy.url);
  await new Client({ urls: `http://ann:a%40b@${host}/apus/`, token: "apus_x" }).request("POST", "/api/x", "é");
  const [{ url, headers, body }] = proxy.requests;
  assert.deepEqual([url, headers.host, headers.authorization, body], [
    "/apus/api/x",
    host,
    `Basic ${btoa("ann:a@b")}`,
    '"é"',
  ]);
});

it("an invalid setting is named", () => {
  assert.throws(() => new Client({ urls: [] }), /APUS_URL/);
  assert.throws(() => new Client({ urls: "redis://user:secret@host" }), ({ message }) => !message.includes("secret"));
  assert.throws(() => new Client({ token: "Bearer x" }), /token is malformed/);
  assert.throws(() => new Client({ timeoutSeconds: 0 }), /timeoutSeconds must be/);
});
