/** Converts how a handler ended to the JSON members of an outcome. */

import { inspect } from "node:util";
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
  const stack = (error as Error | null)?.stack;
  if (typeof stack === "string") return withCauses(stack, error as Error, depth);
  return typeof error === "string" ? error : inspect(error, { depth: 0 });
}

function withCauses(text: string, { cause }: Error, depth = 0): string {
  return cause === undefined || depth === MAX_CAUSES ? text : `${text}\nCaused by: ${describe(cause, depth + 1)}`;
}

/** Keeps whole characters, and replaces unpaired surrogates. */
export function truncate(text: string, maxBytes: number): string {
  const bytes = new Uint8Array(maxBytes);
  return new TextDecoder().decode(bytes.subarray(0, new TextEncoder().encodeInto(text, bytes).written));
}
