/**
 * Brings all shards of a type to the same indexes. It keeps no state, so any number of hosts can
 * run it at once. Each shard has its own part of an index.
 *
 * For a unique index, every shard must also claim each of its values in the shard that the value
 * hashes to (unique_terms.ts). A shard's part gets a new id when it is rebuilt, as after a loss,
 * and then lacks the others' claims. So a round's name is a hash of the ids of all parts: when one
 * changes, a new round begins.
 */
import { hash } from "node:crypto";
import { lossesOf } from "../../../shared/shards/lineage.ts";
import { knownVersion } from "./catalog.ts";
import type { IndexHosts, ShardIndexStatus } from "./requests.ts";
import { type IndexSpec, mergeSpecs } from "./spec.ts";

/** Returns the id by which one shard's part enters the name of a round. */
export function partId({ id, migrations }: Pick<ShardIndexStatus, "id" | "migrations">): string {
  return `${id}.${migrations}`;
}

/** Returns the name of a round. */
export function roundOf(ids: readonly string[]): string {
  return hash("sha256", ids.join(), "base64url").slice(0, 16);
}

/** Returns the parts of each index, in the order of their shards. */
export async function readIndexes(
  hosts: IndexHosts,
  request: "status" | "describe",
): Promise<ShardIndexStatus[][]> {
  const answers = await hosts.askHosts(hosts.all, request, () => null);
  const parts = answers.flatMap((it) => it.result).sort((a, b) => a.shard - b.shard);
  return [...Map.groupBy(parts, (it) => it.spec.signature).values()];
}

/**
 * Drops an index in two phases, since a shard that has not begun the drop would spread it again.
 */
export async function dropIndex(hosts: IndexHosts, signature: string): Promise<void> {
  await hosts.askHosts(hosts.all, "startDrop", () => ({ signature }));
  await hosts.askHosts(hosts.all, "endDrop", () => ({ signature }));
}

/**
 * Installs missing indexes, finishes drops and advances rounds. Returns true if all is complete.
 * An index that is being dropped is installed again if this host declares it.
 */
export async function coordinate(
  hosts: IndexHosts,
  declared: readonly IndexSpec[],
): Promise<boolean> {
  const installed = await readIndexes(hosts, "status");
  const signatures = installed.map(([part]) => part.spec.signature);
  const toInstall = declared.filter((it) => !signatures.includes(it.signature));
  let areRoundsDone = true;
  for (const parts of installed) {
    const { step, spec } = nextStepOf(parts, declared, hosts.all.length);
    if (step === "finishDrop") await dropIndex(hosts, spec.signature);
    else if (step === "install") toInstall.push(spec);
    else if (step === "completeClaims") {
      await spreadVersion(hosts, parts);
      const hasAllClaims = await advanceRound(hosts, parts);
      if (!hasAllClaims) areRoundsDone = false;
    }
  }
  if (toInstall.length === 0) return areRoundsDone;
  await hosts.askHosts(hosts.all, "install", () => ({ specs: toInstall }));
  return false;
}

/** Returns what an index needs next, and the spec that covers all its parts and declarations. */
function nextStepOf(
  parts: readonly ShardIndexStatus[],
  declared: readonly IndexSpec[],
  shardCount: number,
): { step: "finishDrop" | "install" | "completeClaims" | "none"; spec: IndexSpec } {
  const declaredHere = declared.filter((it) => it.signature === parts[0].spec.signature);
  const spec = [...parts.map((it) => it.spec), ...declaredHere].reduce(mergeSpecs);
  if (parts.some((it) => it.isDropping)) {
    return { step: declaredHere.length === 0 ? "finishDrop" : "install", spec };
  }
  // `mergeSpecs` returns its first argument if the second adds nothing to it.
  const hasOutdatedPart = parts.some((it) => mergeSpecs(it.spec, spec) !== it.spec);
  if (parts.length !== shardCount || hasOutdatedPart) return { step: "install", spec };
  return { step: spec.unique ? "completeClaims" : "none", spec };
}

/** Tells all shards the highest state version. Code of that version may not declare the index. */
async function spreadVersion(hosts: IndexHosts, parts: readonly ShardIndexStatus[]): Promise<void> {
  const stateVersion = Math.max(...parts.map((it) => it.newestVersion));
  const late = parts.filter((it) => knownVersion(it) < stateVersion).map((it) => it.shard);
  const input = { signature: parts[0].spec.signature, stateVersion };
  if (late.length > 0) await hosts.askHosts(late, "noteVersion", () => input);
}

/** Starts or ends a round, if that is due. Returns true if all shards have all their claims. */
async function advanceRound(
  hosts: IndexHosts,
  parts: readonly ShardIndexStatus[],
): Promise<boolean> {
  const input = { signature: parts[0].spec.signature, ids: parts.map(partId) };
  const round = roundOf(input.ids);
  const notStarted = parts.filter((it) => it.round !== round).map((it) => it.shard);
  if (notStarted.length > 0) {
    await hosts.askHosts(notStarted, "startRound", () => input);
    return false;
  }
  if (parts.every((it) => it.hasAllClaims)) return true;
  const haveAllSentClaims = parts.every((it) => it.claimedRound === round);
  if (haveAllSentClaims) {
    // The shards record which losses of data this round has made up for.
    const losses = lossesOf(parts.map((it) => it.lineage));
    await hosts.askHosts(hosts.all, "endRound", () => ({ ...input, losses }));
  }
  return false;
}
