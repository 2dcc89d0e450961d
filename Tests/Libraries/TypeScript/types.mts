// Only compiled. The compiler reports each `@ts-expect-error` whose line has no error.
import { Client, type Schema, task, Worker } from "apus";

declare const date: Schema<string, Date>;
const client = new Client(), worker = new Worker();
const resize = task<{ width: number }, { height: number }>("resize");
const postpone = task("postpone", { payload: date, result: date });
const clean = task("clean");

await client.submit(clean.call());
const [resized] = await client.submitMany([resize.call({ width: 1 })]);
(await resized!.result()).height satisfies number;
(await client.handle("id", postpone).result()) satisfies Date;
worker.handle(postpone, (payload) => payload.toISOString());
worker.handleAppended(resize, (payloads) => Promise.resolve({ height: payloads[0]!.width }));

// @ts-expect-error: a wrong payload
resize.call({ width: "1" });
// @ts-expect-error: no payload
resize.call();
// @ts-expect-error: the submitter sends the schema's input
postpone.call(new Date());
// @ts-expect-error: an unknown option
resize.call({ width: 1 }, { maxRetry: 1 });
// @ts-expect-error: a wrong result
worker.handle(resize, () => ({ height: "1" }));
// @ts-expect-error: a result that is too wide
worker.handle(resize, () => ({}));
// @ts-expect-error: a field that the payload lacks
worker.handle(resize, ({ height }) => ({ height }));
// @ts-expect-error: a field that the result lacks
(await (await client.submit(resize.call({ width: 1 }))).result()).width;
// @ts-expect-error: a step of a graph needs a `ref`
await client.submitWorkflow({ tasks: [clean.call()] });
// @ts-expect-error: a schedule needs a time
await client.schedule("nightly", { task: clean.call() });
