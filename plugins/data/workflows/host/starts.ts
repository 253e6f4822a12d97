/** Creates runs: chooses the version, validates the input, and stores the record. */
import { decode } from "@mycnet/protocols/codec";
import { CallError, type WorkflowDefinition } from "../../../../core/mod.ts";
import { shortDigest } from "../../../shared/calls/gateway_client.ts";
import { formatTraceparent } from "../../../shared/calls/tracing.ts";
import type { RunRecord } from "../state/records.ts";
import { probe } from "../run/probe.ts";
import { versionFrom } from "../run/task.ts";
import { fieldsOfCall, sourceOfCall } from "../requests/sent_fields.ts";
import {
  acceptedValue,
  inputReader,
  parsedValue,
  type StoredValue,
  unparsedValue,
} from "../state/sent_values.ts";
import { checkRunId, hashOf } from "../state/values.ts";
import {
  type Call,
  definitionOf,
  hostedVersions,
  labelOf,
  mustStoreCallUnparsed,
  type RunRef,
} from "./call.ts";
import { newestVersion } from "./shard_runs.ts";

/** Who has started a run, and how. */
export interface Origin extends
  Pick<
    RunRecord,
    "startedBy" | "startDigest" | "parent" | "ending" | "trace" | "requestId" | "mayRepeat"
  > {
  /** The id of the stored work that starts it, if any. */
  readonly source?: string | undefined;
}

/** The input of a new run, and the version of its sender. */
interface StartRequest {
  readonly input?: unknown;
  readonly version?: number | undefined;
}

/**
 * Returns the version on which a run starts: the caller's, or the next higher one that is hosted.
 */
export function startingVersion(ref: RunRef, wanted: number | undefined): WorkflowDefinition {
  const { workflow } = ref.runs;
  wanted ??= newestVersion(workflow).definition.workflow.version;
  return definitionOf(ref, versionFrom(workflow.versions, wanted) ?? wanted);
}

/** Returns a run that is not stored yet. @throws `invalid_argument`, `too_large`. */
export function newRun(call: Call, request: StartRequest, origin: Origin): RunRecord {
  checkRunId(call.id);
  const fields = fieldsOfCall(call.context, "input");
  origin = {
    ...origin,
    startDigest: shortDigest(request.input),
    source: sourceOfCall(call.context),
  };
  if (request.version !== undefined && mustStoreCallUnparsed(call, request.version)) {
    const input = unparsedValue("the input", request.input, fields);
    return newRunRecord(call, request.version, input, origin);
  }
  const definition = startingVersion(call, request.version);
  const schemas = hostedVersions(call).map((it) => it.input);
  const input = acceptedValue(inputReader(definition), request.input, fields, schemas);
  return newRunRecord(call, definition.workflow.version, input, origin);
}

/**
 * Refuses to `execute` an existing run with another input, since the caller would get a wrong result.
 * The inputs may be equal as sent or as parsed. Either is enough, since a default may be random.
 * @throws `invalid_argument`.
 */
export function checkSameInput(call: Call, run: RunRecord, request: StartRequest): void {
  if (run.startDigest === undefined || run.startDigest === shortDigest(request.input)) return;
  const { bytes } = parsedValue(inputReader(startingVersion(call, request.version)), request.input);
  if (shortDigest(decode(bytes)) === shortDigest(decode(run.input))) return;
  throw new CallError("invalid_argument", `${labelOf(call)} was started with another input`, {
    remedy: "Use a new id for a new run, or call result() to get that run's result.",
  });
}

/** Like `newRun`, for an input that is already checked. */
export function newRunRecord(
  ref: RunRef,
  version: number,
  input: StoredValue,
  { source, ...origin }: Origin,
): RunRecord {
  const { runs: { store, workflow }, id } = ref;
  const trace = workflow.parts.tracing.outgoing();
  return {
    id,
    number: store.nextNumber(),
    seed: seedOf(ref, origin.parent, source),
    version,
    input: input.bytes,
    inputFields: input.fields,
    isInputUnparsed: input.isUnparsed,
    startedAt: store.time,
    changedAt: store.time,
    state: "waiting",
    trace: trace && formatTraceparent(trace),
    ...origin,
  };
}

/** Returns the seed of a new run's idempotency keys. A start that a restore repeats gets the same. */
function seedOf(
  { runs: { store, workflow: { name, parts } }, id }: RunRef,
  parent: RunRecord["parent"],
  source: string | undefined,
): string {
  // A child's seed includes its parent's retries. If the child has expired before a retry, its
  // successor must not reuse the idempotency keys of the undone steps.
  if (parent !== undefined) return hashOf(parent.key, parent.retries);
  // The same job may start the id again after a run was undone, whose keys name refunded charges.
  const undone = source && store.meta.hasUndoneSeeds && store.replies.undoneSeed(id);
  const seed = source === undefined ? parts.host.id() : hashOf(source, name, id, undone);
  return probe?.seed?.(name, id, seed) ?? seed;
}

/** Stores a new run, in place of a finished one if that is given. */
export function startRun({ runs }: RunRef, run: RunRecord, replaced?: RunRecord): RunRecord {
  runs.store.atomically(() => {
    if (replaced !== undefined) runs.store.delete(replaced);
    runs.store.claimEarlySignals(run);
    runs.wake(run, []);
  });
  return run;
}
