/** Computes the changes of a table's `update` that takes a function. */
import { isDeepStrictEqual } from "node:util";
import type { SessionCallOptions } from "../contracts/sessions.ts";
import { isPlain } from "../kernel/config.ts";
import { CallError } from "../kit/failure.ts";

/** What the `get` and the `update` of one such attempt share. */
export interface RecordEdit {
  /** True if no lock keeps the record from changing between them. */
  readonly isOptimistic: boolean;
  /** See `TableCaller.removed`. */
  removed?: readonly string[];
  /** See `TableCaller.defaults`. The `get` sets it. */
  defaults?: Readonly<Record<string, unknown>> | undefined;
  /** See `TableCaller.expected`. The `get` sets it. */
  expected?: string;
}

/** The `details` of the `conflict` of an update whose record is not the expected one. */
export const recordChanged: { readonly recordChanged: true } = Object.freeze({
  recordChanged: true,
});

/** An option that programs cannot name, and that passes through a transaction. */
const editKey = Symbol("record edit");

/** Returns the options of a call that is part of an edit. */
export function withEdit(
  options: SessionCallOptions | undefined,
  edit: RecordEdit,
): SessionCallOptions {
  return { ...options, [editKey]: edit } as SessionCallOptions;
}

/** Returns the edit that a call is part of, if any. */
export function editOf(options: unknown): RecordEdit | undefined {
  return (options as { [editKey]?: RecordEdit } | undefined)?.[editKey];
}

/**
 * Runs the function, and returns the fields that it changes. A field that it returns as it was is
 * left out. One that it deletes from its argument is removed.
 */
export async function computeChanges(
  table: string,
  record: unknown,
  compute: (record: unknown) => unknown,
  edit: RecordEdit,
): Promise<unknown> {
  const before = structuredClone(record);
  const computed = await compute(record);
  if (typeof computed !== "object") {
    const message = `${table}: the function of update must return the changes`;
    const remedy = "Return an object, as in (it) => ({ count: it.count + 1 }).";
    throw new CallError("invalid_argument", message, { remedy });
  }
  if (!isPlain(before) || !isPlain(computed)) return computed;
  const isDeleted = (name: string): boolean =>
    before[name] !== undefined && !Object.hasOwn(Object(record), name) &&
    computed[name] === undefined;
  edit.removed = Object.keys(before).filter(isDeleted);
  const changed = Object.entries(computed).filter(([name, it]) =>
    !isDeepStrictEqual(it, before[name])
  );
  return Object.fromEntries([...changed, ...edit.removed.map((name) => [name, null])]);
}
