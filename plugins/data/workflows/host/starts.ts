/** Creates runs. */
import type { WorkflowDefinition } from "../../../../core/mod.ts";
import { formatTraceparent } from "../../../shared/calls/tracing.ts";
import type { RunRecord } from "../state/records.ts";
import { probe } from "../run/probe.ts";
import { fieldsOfCall } from "../requests/sent_fields.ts";
import { acceptedValue, inputOf, inputReader, type StoredValue } from "../state/sent_values.ts";
import { checkRunId, hashOf } from "../state/values.ts";
import { type Call, definitionOf, type RunRef } from "./call.ts";
import { newestVersion } from "./shard_runs.ts";

/** Who has started a run, and how. */
export type Origin = Pick<RunRecord, "startedBy" | "parent" | "ending" | "trace" | "requestId">;

/** Returns the caller's version or, if that is no longer hosted, the next one. */
export function startingVersion(ref: RunRef, wanted: number | undefined): WorkflowDefinition {
  const { workflow } = ref.runs;
  wanted ??= newestVersion(workflow).definition.workflow.version;
  const version = Math.min(...workflow.versions.keys().filter((it) => it >= wanted));
  return definitionOf(ref, version === Infinity ? wanted : version);
}

/** Returns a run that is not stored yet. @throws `invalid_argument`, `too_large`. */
export function newRun(
  call: Call,
  request: { readonly input?: unknown; readonly version?: number | undefined },
  origin: Origin,
): RunRecord {
  checkRunId(call.id);
  const definition = startingVersion(call, request.version);
  const fields = fieldsOfCall(call.context, "input");
  const input = acceptedValue(inputReader(definition), request.input, fields);
  return recordOf(call, definition.workflow.version, input, origin);
}

/** Like `newRun`, for an input that is already checked. */
export function recordOf(
  { runs: { store, workflow }, id }: RunRef,
  version: number,
  input: StoredValue,
  origin: Origin,
): RunRecord {
  const trace = workflow.parts.tracing.outgoing();
  return {
    id,
    number: store.nextNumber(),
    // A child that has expired before a retry must not reuse the keys of its undone steps.
    seed: origin.parent
      ? hashOf(origin.parent.key, origin.parent.retries)
      : probe?.seed?.(workflow.name, id) ?? workflow.parts.host.id(),
    version,
    ...inputOf(input),
    startedAt: store.time,
    changedAt: store.time,
    state: "waiting",
    trace: trace && formatTraceparent(trace),
    ...origin,
  };
}

/** Stores a new run, in place of a finished one if that is given. */
export function startRun({ runs }: RunRef, run: RunRecord, replaced?: RunRecord): RunRecord {
  runs.store.atomically(() => {
    if (replaced !== undefined) runs.store.delete(replaced);
    runs.wake(run, []);
  });
  return run;
}
