/**
 * Applies the `authorize` functions of a workflow's versions to the requests of gateways' clients.
 *
 * Each version has its own function, but the workflow's session type takes only one. A client must
 * not get past a stricter rule by naming an older version. So the newest version's function checks
 * every request. A start is also checked by the version that it would run, which knows its input.
 */
import { encode } from "@mycnet/protocols/codec";
import {
  currentCall,
  inputError,
  parseValue,
  type UntypedAuthorize,
} from "../../../../core/mod.ts";
import type { Version } from "../run/task.ts";
import type { Requests } from "../requests/wire.ts";
import type { ShardRuns } from "./shard_runs.ts";

/** A hosted version of a workflow. */
export interface AuthorizingVersion extends Version {
  readonly authorize?: UntypedAuthorize | undefined;
}

/**
 * Returns the state for which a decision of `authorize` stays valid: the run's identity and status.
 */
export function visibleState(runs: ShardRuns, id: string): Uint8Array | undefined {
  const run = runs.find(id);
  return run && encode([run.seed, runs.store.status(run) ?? null]);
}

/** Returns the `authorize` function of the workflow's session type. */
export function authorizeRuns(versions: ReadonlyMap<number, AuthorizingVersion>): UntypedAuthorize {
  // This is not `async`, because a function that returns a promise is called again if the run
  // changes.
  return (request) => {
    const isStart = request.method === "start" || request.method === "execute";
    if (isStart) return authorizeStart(versions, request);
    return versions.get(Math.max(...versions.keys()))!.authorize!(request);
  };
}

async function authorizeStart(
  versions: ReadonlyMap<number, AuthorizingVersion>,
  request: Parameters<UntypedAuthorize>[0],
): Promise<boolean> {
  const newest = Math.max(...versions.keys());
  const newestCode = versions.get(newest)!;
  // With the gateway's `requireAuthorize`, a call that a function cannot judge is refused.
  const isStrict = currentCall()?.terms?.isStrict === true;
  const start = request.input as Parameters<Requests["start"]>[0];
  const wanted = start.version ?? newest;
  // The run would start on the wanted version, or else on the next higher one that is hosted.
  const starting = Math.min(newest, ...versions.keys().filter((it) => it >= wanted));
  const { definition, authorize } = versions.get(starting)!;
  const parsed = await parseValue(definition.workflow.input, start.input);
  // A start of a newer version cannot run here, but must be let through to have its shard moved.
  const needsNewerHost = wanted > newest;
  if (parsed.issues !== undefined && !needsNewerHost) throw inputError(parsed.issues);
  const input = parsed.issues === undefined ? parsed.value : start.input;
  const verdict = await authorize!({ ...request, method: "start", input });
  if (verdict !== true || starting === newest) return verdict;
  const asNewest = await parseValue(newestCode.definition.workflow.input, start.input);
  // The newest function cannot judge an input of another shape.
  if (asNewest.issues !== undefined) return !isStrict;
  return await newestCode.authorize!({ ...request, method: "start", input: asNewest.value });
}
