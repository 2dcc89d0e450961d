/** Converts how a handler ended to the JSON members of an outcome. */

import { Failure, PermanentError, RetryAfter } from "../errors.js";

const MAX_TYPE_BYTES = 63, MAX_MESSAGE_BYTES = 4095, MAX_RETRY_AFTER_SECONDS = 86_400, MAX_CAUSES = 3;

/** Fits anything that was thrown to what nodes accept, so that the text of an error never decides the fate of its task. */
export function failureOutcome(error: unknown): string {
  const type = error instanceof Failure ? error.type : (error as Error | null)?.name;
  const document = {
    type: truncate(typeof type === "string" && type ? type : "Error", MAX_TYPE_BYTES),
    message: truncate(error instanceof Failure ? withCauses(error.message, error) : describe(error), MAX_MESSAGE_BYTES),
    retryable: !(error instanceof PermanentError),
    retry_after: error instanceof RetryAfter
      ? Math.min(Math.max(error.seconds, 0), MAX_RETRY_AFTER_SECONDS)
      : undefined,
  };
  return `"error":${JSON.stringify(document)}`;
}

/** An error's stack trace and causes. Its other properties are left out, because they may hold a request's credentials. */
export function describe(error: unknown, depth = 0): string {
  if (typeof error !== "object" || !error) return String(error);
  const { stack, message } = error as Partial<Error>;
  const summary = typeof message === "string" ? message : `an object with the keys ${Object.keys(error).join(", ")}`;
  if (typeof stack !== "string") return withCauses(summary, error, depth);
  // The stack trace has the message from when the error was created.
  return withCauses(stack.includes(summary) ? stack : `${summary}\n${stack}`, error, depth);
}

/** An `AggregateError` has its causes in `errors`. */
function withCauses(text: string, { cause, errors }: Partial<AggregateError>, depth = 0): string {
  const causes = cause !== undefined ? [cause] : Array.isArray(errors) ? errors.slice(0, MAX_CAUSES) : [];
  return [text, ...depth < MAX_CAUSES ? causes.map((each) => describe(each, depth + 1)) : []].join("\nCaused by: ");
}

/** Keeps whole characters, and replaces unpaired surrogates. */
export function truncate(text: string, maxBytes: number): string {
  // A JavaScript caller may pass another type, which must not crash the worker.
  const bytes = new Uint8Array(maxBytes);
  return new TextDecoder().decode(bytes.subarray(0, new TextEncoder().encodeInto(String(text), bytes).written));
}
