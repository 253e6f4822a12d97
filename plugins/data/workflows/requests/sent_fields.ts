/**
 * Passes the names of the fields that a caller declares along with a start or a signal, so that a
 * host with an older schema can tell that it would drop one (plugins/shared/fields/sent_fields.ts).
 * A start also names the stored work that makes it (plugins/shared/calls/stored_work.ts).
 *
 * They travel in the call's metadata, because gateways offer the same requests, whose inputs allow
 * no further fields.
 */
import {
  checkWalkable,
  type SessionCallContext,
  type WorkflowDefinition,
} from "../../../../core/mod.ts";
import { storedWorkId } from "../../../shared/calls/stored_work.ts";
import {
  allFields,
  maxSentFieldsBytes,
  type SentFields,
  sentFieldsOf,
} from "../../../shared/fields/sent_fields.ts";

const keys = { input: "workflow.input-fields", signal: "workflow.signal-fields" } as const;
const sourceKey = "workflow.source";

/** Returns the metadata of a request that has a start, a signal or both. */
export function fieldMetadata(
  { workflow }: WorkflowDefinition,
  start: { readonly input?: unknown } | undefined,
  signal?: { readonly name: string; readonly value?: unknown },
): Record<string, string> | undefined {
  const { input, signals = {} } = workflow;
  checkWalkable(start?.input, "input");
  checkWalkable(signal?.value, "value");
  const ofInput = start && sentFieldsOf(input, start.input);
  const isDeclared = signal !== undefined && Object.hasOwn(signals, signal.name);
  const ofSignal = isDeclared ? sentFieldsOf(signals[signal.name], signal.value) : undefined;
  const source = start && storedWorkId();
  if (!ofInput && !ofSignal && !source) return undefined;
  return {
    ...ofInput && { [keys.input]: ofInput },
    ...ofSignal && { [keys.signal]: ofSignal },
    ...source && { [sourceKey]: source },
  };
}

/** The metadata of an operator's signal. */
export const operatorMetadata: Record<string, string> = { [keys.signal]: allFields };

/** Returns the id of the stored work that has sent a start. */
export function sourceOfCall(
  { metadata }: Pick<SessionCallContext, "metadata">,
): string | undefined {
  return metadata[sourceKey];
}

/** Returns the fields that came with a request. */
export function fieldsOfCall(
  { metadata }: Pick<SessionCallContext, "metadata">,
  part: keyof typeof keys,
): SentFields | undefined {
  return metadata[keys[part]]?.slice(0, maxSentFieldsBytes);
}
