/**
 * What a caller knows about a session's method, which decides how a call is routed and retried. A
 * typed client takes it from its definition, and a call by name from the hosts' entries in the
 * directory.
 */
import {
  type AnyTable,
  controlMethod,
  describeMethod,
  type MethodDescription,
  type ServiceDefinition,
  stateVersionOf,
} from "../../../../core/mod.ts";
import {
  type CallLabel,
  type PlacedType,
  type Placement,
  placementOf,
} from "../../../shared/shards/placement.ts";
import type { MethodSchemas } from "./session_versions.ts";
import { TableMethod } from "./table_call.ts";

/** The methods of a workflow that run its body or its schemas. */
const userWorkflowMethods = ["start", "execute", "signal", "request", "signalOrStart"];

/** What a caller has to know about a session's method to route a call. */
export interface SessionTarget {
  readonly placement: Placement;
  readonly labelCall?: CallLabel | undefined;
  /** True if a lost shard may start again empty, so that a call waits for that. */
  readonly mayStartEmpty: boolean;
  readonly readOnly: boolean;
  /** True if a backup may answer. */
  readonly anyCopy: boolean;
  /** False for the runtime's own requests, such as long polls, which cannot have caused a crash. */
  readonly runsUserCode: boolean;
  /** The version that the call is written for. An older host gets it only if it can answer. */
  readonly version: number;
  /** For a table's method: the version of the records in the caller's definition. */
  readonly stateVersion?: number | undefined;
  /** Set for a typed client's call of a method that every table has. */
  readonly table?: TableMethod | undefined;
  /** No host of a lower version gets the call. */
  readonly minVersion: number;
  /** Returns the method's schemas in `version`. */
  schemas(): MethodSchemas;
}

/** Returns the target of a typed client's method. */
export function sessionTarget(definition: ServiceDefinition, name: string): SessionTarget {
  const { methods, session, version, labelCall } = definition as PlacedType;
  const stateVersion = stateVersionOf(methods[name]);
  let schemas: MethodSchemas | undefined;
  return {
    placement: placementOf(definition),
    labelCall: name === controlMethod ? undefined : labelCall,
    mayStartEmpty: session?.ifLost === "empty",
    readOnly: methods[name].readOnly === true,
    anyCopy: methods[name].anyCopy === true,
    runsUserCode: runsUserCode(definition, name),
    version,
    stateVersion,
    table: stateVersion === undefined
      ? undefined
      : new TableMethod((definition as AnyTable).session.state, name),
    minVersion: 1,
    schemas: () => schemas ??= describeMethod(name, methods[name], true),
  };
}

function runsUserCode(definition: ServiceDefinition, method: string): boolean {
  if ("workflowMethods" in definition) return userWorkflowMethods.includes(method);
  return method !== controlMethod && !definition.name.startsWith("mycnet.");
}

/**
 * Returns the target of a call by name. Its input may be written for the newest version.
 * @param offers the method as each host describes it.
 * @param expected the version whose result the caller expects.
 */
export function namedSessionTarget(
  offers: readonly { readonly version: number; readonly description: MethodDescription }[],
  expected: number,
  minVersion: number,
): SessionTarget {
  const sorted = offers.toSorted((a, b) => a.version - b.version);
  const newest = sorted.at(-1)!;
  // The input is checked against the newest version, and the output against the expected one.
  const { input, approximate } = newest.description;
  const ofExpected = (sorted.find((it) => it.version >= expected) ?? newest).description;
  const schemas = {
    ...ofExpected,
    input,
    approximate: { ...ofExpected.approximate, input: approximate?.input },
  };
  return {
    placement: "key",
    // The directory does not say what a type does when its state is lost.
    mayStartEmpty: true,
    readOnly: offers.every((it) => it.description.readOnly),
    anyCopy: offers.every((it) => it.description.anyCopy),
    runsUserCode: true,
    version: Math.max(newest.version, minVersion),
    minVersion,
    schemas: () => schemas,
  };
}
