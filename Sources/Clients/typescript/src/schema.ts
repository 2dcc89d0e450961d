import { InvalidValue } from "./errors.js";

/** A validator that implements Standard Schema (https://standardschema.dev), such as one from Zod, Valibot or ArkType. */
export interface Schema<Input = unknown, Output = Input> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Verdict<Output> | Promise<Verdict<Output>>;
    readonly types?: { readonly input: Input; readonly output: Output } | undefined;
  };
}

type Verdict<Output> = { readonly value: Output; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

/** Returns the schema's output, or the value itself without a schema. Throws `InvalidValue` with every issue. */
export async function validate<Output>(
  schema: Schema<unknown, Output> | undefined,
  value: unknown,
  name: string,
): Promise<Output> {
  if (!schema) return value as Output;
  const verdict = await schema["~standard"].validate(value);
  if (!verdict.issues) return verdict.value;
  // A whole value of `undefined` travels as null.
  const asUndefined = value === null && await schema["~standard"].validate(undefined);
  if (asUndefined && !asUndefined.issues) return asUndefined.value;
  const issues = verdict.issues.map(({ path = [], message }) => {
    return `${[name, ...path.map((part) => String(typeof part === "object" ? part.key : part))].join(".")}: ${message}`;
  });
  throw new InvalidValue(issues.join("; "));
}
