import type { Call } from "./documents.js";
import { InvalidValue } from "./errors.js";
import { encode, isPlainObject } from "./json.js";
import { quoteHeader } from "./nodes.js";
import { validate } from "./schema.js";

/** The API's name for each field name that has occurred. Only the library's own fields are looked up, so it stays small. */
const apiNames = new Map([["type", "task_type"]]);

/** Encodes the documents of one submission, and keeps what must be checked or declared about their tasks. */
export class Submission {
  readonly #definedTypes = new Set<string>();
  readonly #validations: (() => Promise<unknown>)[] = [];

  /** Converts a document to the API's JSON. `name` identifies it in errors. */
  encode(document: unknown, name: string): string {
    if (document instanceof Date) {
      if (Number.isNaN(document.getTime())) throw new InvalidValue(`${name} is an invalid Date`);
      return JSON.stringify(document);
    }
    if (Array.isArray(document)) return `[${document.map((each, index) => this.encode(each, `${name}[${index}]`))}]`;
    if (!isPlainObject(document)) return encode(document, name);
    const members: string[] = [];
    for (let [key, value] of Object.entries(document)) {
      if (value === undefined) continue;
      if (key === "type") value = this.#addCall(document as unknown as Call, name);
      const isUserData = key === "payload" || key === "metadata";
      const text = isUserData ? encode(value, `${name}.${key}`) : this.encode(value, `${name}.${key}`);
      members.push(`${JSON.stringify(apiName(key))}:${text}`);
    }
    return `{${members}}`;
  }

  /** Throws `InvalidValue` if a payload does not match its schema. */
  async validate(): Promise<void> {
    for (const validation of this.#validations) await validation();
  }

  /** Lets the cluster accept the defined types before a worker has served them, and never run a built-in type for them. */
  get headers(): Record<string, string> {
    const types = [...this.#definedTypes].map((type) => `${quoteHeader(type)};handler`);
    return types.length ? { "Apus-Declared": types.join(", ") } : {};
  }

  #addCall({ type, payload }: Call, name: string): string {
    if (typeof type === "string") return type;
    this.#definedTypes.add(type.name);
    // The worker validates what arrives, and `undefined` arrives as null.
    if (type.payloadSchema) {
      this.#validations.push(() => validate(type.payloadSchema, payload ?? null, `${name}.payload`));
    }
    return type.name;
  }
}

function apiName(key: string): string {
  const toSnakeCase = (letter: string) => `_${letter.toLowerCase()}`;
  if (!apiNames.has(key)) apiNames.set(key, key.replace(/Seconds$/, "").replace(/[A-Z]/g, toSnakeCase));
  return apiNames.get(key)!;
}

/** Renames the top-level fields of a response to camel case. */
export function withCamelCase<Document>(response: object): Document {
  const rename = (key: string) => key.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());
  return Object.fromEntries(Object.entries(response).map(([key, value]) => [rename(key), value])) as Document;
}
