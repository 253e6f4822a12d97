/**
 * A request about a run, and the checks that its handlers share: that the run exists, that this
 * node has the needed version of the workflow, and that the policy allows the caller.
 *
 * During a deploy, a request may need a version or a signal that this node lacks. The shard then
 * moves to a newer host while the caller retries. If the value cannot wait for that, it is stored
 * unparsed, and parsed once the code is there (../state/sent_values.ts).
 *
 * The policy is asked in three ways, besides the server's own check of the call:
 * - `authorizeHost`: the caller must be allowed to host the workflow.
 * - `authorizeMethod`: it needs the further rights that a method declares.
 * - `authorizeCall` and `authorizeMessage`: a confined caller must be allowed that method and run.
 */
import { callDetailsOf, type NamedCall, questionsOf } from "@mycnet/protocols/policy";
import {
  CallError,
  notOwner,
  type Policy,
  requestIdOf,
  type SessionCallContext,
  type WorkflowDefinition,
} from "../../../../core/mod.ts";
import type { LongPolls } from "../../shards/engines/long_polls.ts";
import type { RunMessage } from "../../shared/run_messages.ts";
import { runLabel, type RunRecord } from "../state/records.ts";
import { noSuchRun } from "../requests/wire.ts";
import type { ShardRuns } from "./shard_runs.ts";

/** A run on its shard's primary. It may not exist. */
export interface RunRef {
  readonly runs: ShardRuns;
  readonly id: string;
}

/** A node that sends a request to a workflow, and the policy that decides on it. */
interface Sender {
  readonly policy: Policy;
  readonly caller: SessionCallContext["caller"];
  readonly workflow: string;
}

/** A request that a shard's primary is answering. */
export interface Call extends RunRef {
  readonly policy: Policy;
  readonly longPolls: LongPolls;
  readonly context: SessionCallContext;
}

/**
 * True if a start or signal must be stored unparsed, because its version is newer than all hosted
 * ones.
 */
export function mustStoreUnparsed({ runs: { workflow } }: RunRef, version: number): boolean {
  return workflow.versions.keys().every((it) => it < version);
}

/**
 * Like {@linkcode mustStoreUnparsed}, for a caller that waits for the answer. Such a caller can
 * retry, so if a newer host exists, this requests the shard's move there and returns false.
 */
export function mustStoreCallUnparsed(call: Call, version: number): boolean {
  if (!mustStoreUnparsed(call, version)) return false;
  // A value from outside the cluster is never stored before a schema has checked it.
  const isFromGateway = call.context.ambient.depth === 0 && requestIdOf(call.context) !== undefined;
  if (isFromGateway) return false;
  const isMoving = call.runs.shard.requestNewerHost();
  return !isMoving;
}

/** Returns the options of the versions that this node hosts. */
export function hostedVersions({ runs: { workflow } }: RunRef): WorkflowDefinition["workflow"][] {
  return Array.from(workflow.versions.values(), (it) => it.definition.workflow);
}

/**
 * Returns a hosted version. @throws an error on which the caller retries, if this node lacks it.
 */
export function definitionOf(
  { runs: { workflow, shard } }: RunRef,
  version: number,
): WorkflowDefinition {
  const hosted = workflow.versions.get(version);
  if (hosted !== undefined) return hosted.definition;
  const isNewer = workflow.versions.keys().every((it) => it < version);
  const isMoving = isNewer && shard.requestNewerHost();
  const problem = `"${workflow.parts.node}" does not host version ${version} of "${workflow.name}"`;
  throw isMoving ? awaitsNewerHost(problem) : notOwner(problem, false);
}

/**
 * Like {@linkcode definitionOf}, but also throws if it lacks a signal that a newer host may know.
 */
export function definitionWithSignal(
  ref: RunRef,
  version: number,
  part: "signals" | "replies",
  signal: string,
): WorkflowDefinition {
  const { workflow, shard } = ref.runs;
  const definition = definitionOf(ref, version);
  const isKnown = Object.hasOwn(definition.workflow[part] ?? {}, signal);
  if (isKnown) return definition;
  const isMoving = shard.requestNewerHost();
  if (!isMoving) return definition;
  throw awaitsNewerHost(`"${workflow.parts.node}" lacks ${part}.${signal}`);
}

function awaitsNewerHost(problem: string): CallError {
  const message = `${problem}; the shard moves to a newer host when its running steps have ended`;
  return notOwner(message, false, "awaits_newer_host");
}

/** @throws `not_found`. */
export function requireRun({ runs, id }: RunRef): RunRecord {
  const run = runs.find(id);
  if (run === undefined) throw noSuchRun(runs.workflow.name, id);
  return run;
}

export function labelOf({ runs, id }: RunRef): string {
  return runLabel(runs.workflow.name, id);
}

/** Checks that the caller may host a workflow. @throws `permission_denied`. */
export function authorizeHost({ policy, context: { caller } }: Call, workflow: string): void {
  const reason = policy.check(caller, "host", workflow);
  if (reason !== undefined) throw new CallError("permission_denied", reason);
}

/** Checks what a method needs besides `call`, such as `host`. @throws `permission_denied`. */
export function authorizeMethod({ policy, runs, context }: Call, method: string): void {
  const [_call, ...others] = questionsOf({ kind: "workflow", name: runs.workflow.name, method });
  for (const question of others) {
    const reason = policy.check(context.caller, ...question);
    if (reason !== undefined) throw new CallError("permission_denied", reason);
  }
}

/**
 * Checks the rules that limit a confined node to some methods and runs. The server's own check
 * cannot, because one request may stand for several of them. @throws `permission_denied`.
 */
export function authorizeCall(
  { policy, caller, workflow }: Sender,
  call: Pick<NamedCall, "method" | "key">,
): void {
  if (policy.isSelf(caller) || !policy.isConfined(caller)) return;
  const details = callDetailsOf({ kind: "workflow", ...call });
  const reason = policy.check(caller, "call", workflow, details);
  if (reason !== undefined) throw new CallError("permission_denied", reason);
}

/** Checks a start, a signal or both, as if each were a call of its own. @throws `permission_denied`. */
export function authorizeMessage(sender: Sender, { id: key, start, signal }: RunMessage): void {
  if (start !== undefined) authorizeCall(sender, { method: "start", key });
  if (signal !== undefined) authorizeCall(sender, { method: "signal", key });
}

export function senderOf({ policy, runs, context: { caller } }: Call): Sender {
  return { policy, caller, workflow: runs.workflow.name };
}
