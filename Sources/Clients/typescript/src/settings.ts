import { readFileSync } from "node:fs";
import process from "node:process";
import { checkRange } from "./errors.js";

export interface ClientOptions {
  /** The URLs of all nodes. By default, those in `APUS_URL`. */
  urls?: string | readonly string[];
  /** An API token. By default, `APUS_TOKEN`. */
  token?: string;
  /** How long a request is retried before it throws `Unavailable`. By default, `APUS_TIMEOUT` or 30. */
  timeoutSeconds?: number;
  /** PEM text. `ca` replaces the certificate authorities that Node.js trusts, and defaults to the file `SSL_CERT_FILE`. */
  tls?: { ca?: string; cert?: string; key?: string };
}

/** Checked options with their defaults. They are plain data, so that they can be passed to another thread. */
export interface Settings extends Required<ClientOptions> {
  urls: string[];
}

export function resolveSettings(options: ClientOptions): Settings {
  const { APUS_URL = "", APUS_TOKEN = "", APUS_TIMEOUT, SSL_CERT_FILE } = process.env;
  const listed = options.urls ?? APUS_URL;
  const urls = (typeof listed === "string" ? listed.match(/[^,\s]+/g) ?? [] : listed).map(checkUrl);
  if (!urls.length) {
    throw new TypeError("no node URL is configured; pass `urls`, or set APUS_URL to http://127.0.0.1:8000");
  }
  // A token that was read from a file usually ends with a newline.
  const token = (options.token ?? APUS_TOKEN).trim();
  if (token && !/^apus_[\w.-]+$/.test(token)) {
    throw new TypeError(
      "the API token is malformed; expected a word that starts with apus_, from `apus tokens create`",
    );
  }
  const timeoutSeconds = options.timeoutSeconds === undefined
    ? checkTimeout(Number(APUS_TIMEOUT?.trim() || 30), "APUS_TIMEOUT")
    : checkTimeout(options.timeoutSeconds);
  const tls = { ...options.tls };
  if (SSL_CERT_FILE && urls.some((url) => url.startsWith("https:"))) tls.ca ??= readFileSync(SSL_CERT_FILE, "utf8");
  return { urls, token, timeoutSeconds, tls };
}

export function checkTimeout(seconds: number, name = "timeoutSeconds"): number {
  return checkRange(name, seconds, 0.001, 86_400);
}

function checkUrl(text: string): string {
  const url = text.includes("//") ? text : `http://${text}`;
  if (/^https?:/i.test(url) && URL.canParse(url)) return new URL(url).href;
  // The text is not shown, because it may contain a password.
  throw new TypeError("a node URL is invalid; expected one such as http://127.0.0.1:8000");
}
