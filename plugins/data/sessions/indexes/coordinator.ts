/**
 * Brings all shards of a type to the same indexes, and leads the rounds in which they claim their
 * unique terms. It keeps no state, so any number of hosts can run it at once.
 *
 * The claims in one shard are complete when all shards have stored theirs since that shard's part of
 * the index was created. A _round_ is therefore named after the index's ids on all shards: if a
 * shard starts again after a loss, the name changes and all shards claim their terms again.
 */
import { hash } from "node:crypto";
import { lossesOf } from "../../../shared/shards/lineage.ts";
import { knownVersion } from "./catalog.ts";
import type { IndexHosts, ShardIndexStatus } from "./requests.ts";
import { type IndexSpec, mergeSpecs } from "./spec.ts";

/** Returns what a round's name has of one shard. */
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

/** Drops an index. It is marked on all shards first, or one that still has it would spread it again. */
export async function dropIndex(hosts: IndexHosts, signature: string): Promise<void> {
  await hosts.askHosts(hosts.all, "startDrop", () => ({ signature }));
  await hosts.askHosts(hosts.all, "endDrop", () => ({ signature }));
}

/** Takes the steps that are due. Returns true if none was left. */
export async function coordinate(
  hosts: IndexHosts,
  declared: readonly IndexSpec[],
): Promise<boolean> {
  const found = await readIndexes(hosts, "status");
  const specs = declared.filter(({ signature }) =>
    !found.some(([it]) => it.spec.signature === signature)
  );
  let isDone = true;
  for (const parts of found) {
    const { signature } = parts[0].spec;
    const own = declared.filter((it) => it.signature === signature);
    const spec = [...parts.map((it) => it.spec), ...own].reduce(mergeSpecs);
    const isDropping = parts.some((it) => it.isDropping);
    const isEverywhere = parts.length === hosts.all.length &&
      parts.every((it) => mergeSpecs(it.spec, spec) === it.spec);
    if (isDropping && own.length === 0) await dropIndex(hosts, signature);
    else if (isDropping || !isEverywhere) specs.push(spec);
    else if (spec.unique) {
      await spreadVersion(hosts, parts);
      if (!await advanceRound(hosts, parts)) isDone = false;
    }
  }
  if (specs.length > 0) await hosts.askHosts(hosts.all, "install", () => ({ specs }));
  return isDone && specs.length === 0;
}

/** Tells the shards of newer code that does not declare the index, and so may claim no terms. */
async function spreadVersion(hosts: IndexHosts, parts: readonly ShardIndexStatus[]): Promise<void> {
  const stateVersion = Math.max(...parts.map((it) => it.newestVersion));
  const late = parts.filter((it) => knownVersion(it) < stateVersion).map((it) => it.shard);
  const input = { signature: parts[0].spec.signature, stateVersion };
  if (late.length > 0) await hosts.askHosts(late, "noteVersion", () => input);
}

/** Returns true if all shards have all their claims. */
async function advanceRound(
  hosts: IndexHosts,
  parts: readonly ShardIndexStatus[],
): Promise<boolean> {
  const input = { signature: parts[0].spec.signature, ids: parts.map(partId) };
  const round = roundOf(input.ids);
  const late = parts.filter((it) => it.round !== round).map((it) => it.shard);
  if (late.length === 0 && parts.every((it) => it.hasAllClaims)) return true;
  if (late.length > 0) await hosts.askHosts(late, "startRound", () => input);
  else if (parts.every((it) => it.claimedRound === round)) {
    const losses = lossesOf(parts.map((it) => it.lineage));
    await hosts.askHosts(hosts.all, "endRound", () => ({ ...input, losses }));
  }
  return false;
}
