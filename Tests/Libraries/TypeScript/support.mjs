// What the tests share. `APUS_URL` names a real cluster, and "apus" is the installed archive.
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, task, Worker } from "apus";

export const urls = process.env.APUS_URL.split(",");
export const client = new Client();
export const range = (length) => Array.from({ length }, (_, index) => index);
export const uniqueName = () => `test-${randomUUID()}`;
export const newType = (definition) => task(uniqueName(), definition);
export const echo = (payload, options) => ({ type: "echo", payload, ...options });

/** A Standard Schema from a function that returns the output, or throws. */
export function schema(parse) {
  const validate = async (value) => {
    try {
      return { value: await parse(value) };
    } catch ({ message, path }) {
      return { issues: [{ message, path }] };
    }
  };
  return { "~standard": { version: 1, vendor: "test", validate } };
}

export const dateSchema = schema((text) => typeof text === "string" ? new Date(text) : assert.fail("expected text"));

export async function until(condition) {
  for (const deadline = Date.now() + 60_000; Date.now() < deadline; await sleep(20)) {
    const value = await condition();
    if (value) return value;
  }
  assert.fail(`timed out: ${condition}`);
}

/** Runs a worker until the test ends. Its `errors` has the arguments of each call of `onError`. */
export function startWorker(test, type, handler, options) {
  const errors = [];
  const worker = new Worker({ onError: (...each) => errors.push(each), ...options });
  worker[options?.isAppended ? "handleAppended" : "handle"](type, handler);
  const running = worker.run();
  test.after(() => Promise.all([worker.stop(0), running]));
  return Object.assign(worker, { errors });
}

/**
 * A proxy for the first node, which records `requests`. `intercept(request, forward)` returns the response, null to close
 * the connection, or a promise that never settles. A response has `status`, `headers` and `body`.
 */
export async function startProxy(test, intercept = (_, forward) => forward()) {
  const requests = [];
  const server = http.createServer(async (incoming, outgoing) => {
    const { method, url, headers } = incoming, abort = new AbortController();
    outgoing.on("close", () => abort.abort());
    try {
      const request = { method, url, headers, body: `${Buffer.concat(await incoming.toArray())}` };
      requests.push(request);
      const forward = async () => {
        const sent = http.request(urls[0] + url, { method, headers, signal: abort.signal }).on("error", () => {});
        const [response] = await once(sent.end(request.body), "response");
        return {
          status: response.statusCode,
          headers: response.headers,
          body: Buffer.concat(await response.toArray()),
        };
      };
      const response = await intercept(request, forward);
      if (response) outgoing.writeHead(response.status, response.headers).end(response.body);
      else outgoing.destroy();
    } catch (error) {
      // Otherwise the client has closed its connection.
      if (!abort.signal.aborted && !incoming.destroyed) throw error;
    }
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  test.after(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${server.address().port}`, requests };
}

export const never = () => new Promise(() => {});
