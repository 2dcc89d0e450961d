// Reads a task's durable steps from its checkpoint and step files. StepLog.swift describes the format. Any worker can
// write a checkpoint, so no part of it is trusted to have that format.

import { download, members, now, parseOrNull } from "./common.js";
import { isSleeping } from "./status.js";

const MAX_FILES = 20, MAX_FILE_BYTES = 2 << 20; // Both apply to the whole chain of files.
const SECTIONS = ["steps", "failures", "parents", "timeline"];
// How far the task's start time may be from the end of the sleep that set it, since a worker has its own clock.
const WAKE_TOLERANCE_MS = 60000;

const isMilliseconds = (value) => Number.isFinite(value) && value >= 0 && value < 1e14;
const readSections = (fields, prefix) => SECTIONS.map((name) => members(fields.get(prefix + name)));

// Returns the file's sections, or a `problem` that completes the sentence "Earlier steps are not shown, because".
async function readFile(id, maxBytes) {
  const unreadable = { problem: "their file has an unknown format" };
  if (typeof id !== "string" || !/^[\da-f-]{36}$/.test(id)) return unreadable;
  try {
    const blob = await download(id, maxBytes);
    if (!blob) return { problem: "their results are too large" };
    const fields = members(await blob.text());
    return fields.has("steps")
      ? { sections: readSections(fields, ""), previous: parseOrNull(fields.get("previous")), size: blob.size }
      : unreadable;
  } catch ({ status }) {
    return [403, 404, 410].includes(status)
      ? { problem: "their file has expired, or your API token cannot read it" }
      : { problem: "their file is unavailable", isTemporary: true };
  }
}

function describeFailure({ exception }) {
  const text = (value) => typeof value === "object" ? JSON.stringify(value) : String(value ?? "");
  return exception &&
    {
      type: text(exception.classes?.[0] ?? "Error").split(":").at(-1),
      cause: text(exception.message ?? exception.args?.[0]),
    };
}

// Returns {name, parent, status, start, end, result, error, isSleep} for each name. `documents` are oldest first.
function mergeSteps(documents) {
  const [results, failures, parents, timeline] = SECTIONS.map((_, i) =>
    new Map(documents.flatMap((sections) => [...sections[i]]))
  );
  return [...new Set([...results.keys(), ...failures.keys()])].flatMap((name) => {
    const result = results.get(name),
      failure = parseOrNull(failures.get(name)),
      times = parseOrNull(timeline.get(name));
    const [start, duration] = Array.isArray(times) && times.every(isMilliseconds) ? times : [];
    const step = {
      name,
      parent: parseOrNull(parents.get(name)),
      start,
      end: start + (duration ?? 0),
      status: "completed",
    };
    if (failure && (failure.has_result || !result)) {
      return { ...step, status: failure.exception ? "failed" : "cancelled", error: describeFailure(failure) };
    }
    const isSleep = start && duration === undefined && isMilliseconds(Number(result));
    return isSleep ? { ...step, isSleep, end: Number(result) } : result ? { ...step, result } : [];
  }).concat(
    // An enclosing step has no entry until it ends.
    [...new Set([...parents.values()].map(parseOrNull))]
      .filter((name) => typeof name === "string" && !results.has(name) && !parseOrNull(failures.get(name)))
      .map((name) => ({ name, parent: parseOrNull(parents.get(name)), status: "unfinished" })),
  );
}

// Returns a function from a task to its {steps, sleep, maySleep, problem}, or to null if its checkpoint has no steps.
// `sleep` is the sleep that ends next. Files never change, so each is downloaded once.
export function stepReader() {
  let cache = new Map();
  return async (task) => {
    const fields = members(task.checkpoint), files = new Map();
    if (!fields.get("apus:steps")?.startsWith("{")) return null;
    const documents = [readSections(fields, "apus:")];
    let id = parseOrNull(fields.get("apus:file"))?.id, bytesLeft = MAX_FILE_BYTES, problem;
    while (id && !files.has(id)) {
      const file = files.size < MAX_FILES
        ? cache.get(id) ?? await readFile(id, bytesLeft)
        : { problem: `only the newest ${MAX_FILES} step files are read` };
      if (!file.isTemporary) files.set(id, file);
      if (file.sections) documents.unshift(file.sections);
      [id, problem, bytesLeft] = [file.previous, file.problem, bytesLeft - file.size];
    }
    cache = files;
    const steps = mergeSteps(documents);
    // Without a timeline entry, a sleep looks like a step that returned a time.
    const possible = steps.filter((step) => !step.start && Number(step.result) > now());
    const match = isSleeping(task) &&
      possible.findLast((step) => Math.abs(step.result - Date.parse(task.run_at)) < WAKE_TOLERANCE_MS);
    if (match) Object.assign(match, { isSleep: true, end: Number(match.result), result: null });
    const [sleep] = steps.filter((step) => step.isSleep && step.end > now()).sort((a, b) => a.end - b.end);
    return { steps, sleep, problem, maySleep: Boolean(sleep || problem || possible.length) };
  };
}
