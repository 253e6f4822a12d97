/** A run as its row and the answer to `get` encode it: the entries of its inbox are tuples. */
import type { InboxEntry, RunRecord } from "./records.ts";

type InboxTuple = readonly [
  name: string,
  row: number,
  at: number,
  ticket?: string | undefined,
  isUnparsed?: true,
];

/** A {@linkcode RunRecord} in the form that is encoded. */
export interface EncodedRun extends Omit<RunRecord, "inbox"> {
  inbox?: InboxTuple[] | undefined;
}

/** Returns the form in which to encode a run. A run without an inbox is not copied. */
export function toEncodedRun(run: RunRecord): EncodedRun {
  if (run.inbox === undefined) return run as Omit<RunRecord, "inbox">;
  return { ...run, inbox: run.inbox.map(entryToTuple) };
}

/** Reverses {@linkcode toEncodedRun}. */
export function fromEncodedRun(run: EncodedRun): RunRecord {
  if (run.inbox === undefined) return run as Omit<EncodedRun, "inbox">;
  return { ...run, inbox: run.inbox.map(entryFromTuple) };
}

function entryToTuple({ name, row, at, ticket, isUnparsed }: InboxEntry): InboxTuple {
  if (isUnparsed) return [name, row, at, ticket, true];
  return ticket === undefined ? [name, row, at] : [name, row, at, ticket];
}

function entryFromTuple([name, row, at, ticket, isUnparsed]: InboxTuple): InboxEntry {
  return { name, row, at, ticket, isUnparsed };
}
