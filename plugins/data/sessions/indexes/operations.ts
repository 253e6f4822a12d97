/**
 * What an operator does with indexes: lists, checks, rebuilds and drops them.
 *
 * Each shard reports its own part of an index. An index is identified by its signature, so after a
 * deploy that changes its fields, one name may have several definitions.
 */
import { didYouMean, type Host, MycnetError } from "../../../../core/mod.ts";
import { cursorInLayout, cursorOfLayout } from "../../../shared/shards/layout.ts";
import type { IndexCheckView, IndexFault, IndexView } from "../../../shared/views/index_views.ts";
import { dropIndex, readIndexes } from "./coordinator.ts";
import { allPositions, rangeToTuple } from "./encoding.ts";
import { queryPage } from "./pages.ts";
import type { IndexHosts, ShardIndexStatus } from "./requests.ts";
import { asStored, type IndexSpec, labelOf } from "./spec.ts";

const maxReported = 20;
/** One request checks for this long, or until it has found so many faults. */
const checkMs = 2000;
const maxFaults = 1000;

/** The hosts of a type, and what they declare. */
export interface IndexOperator {
  readonly hosts: IndexHosts;
  /** Maps the signature of each index that a running host declares to one such host. */
  declared(): Promise<ReadonlyMap<string, string>>;
}

/** Describes all indexes of a type. */
export async function listIndexes({ hosts, declared }: IndexOperator): Promise<IndexView[]> {
  const [all, signatures] = await Promise.all([readIndexes(hosts, "describe"), declared()]);
  const views = await Promise.all(all.map(async (parts): Promise<IndexView> => {
    const { signature, name, on, orderBy, unique } = parts[0].spec;
    // A unique index is ready only once its latest round of claims has ended.
    const isReady = (it: ShardIndexStatus) =>
      it.waitsFor === undefined && (!unique || (it.hasAllClaims && it.round === it.claimedRound));
    const readyShards = parts.filter(isReady).length;
    const problems = parts.flatMap((it) => it.problems).slice(0, maxReported);
    const state = stateOf(parts, readyShards === hosts.all.length);
    const { waitsFor, remedy } = parts.find(isBlocked) ?? parts.find((it) => it.waitsFor) ?? {};
    return {
      name,
      on,
      orderBy,
      unique,
      state,
      reason: waitsFor && `it ${waitsFor}`,
      remedy,
      isDeclared: signatures.has(signature),
      shards: hosts.all.length,
      readyShards,
      sessionsRead: parts.reduce((sum, it) => sum + it.sessionsRead, 0),
      problems,
      duplicates: state === "ready" ? await duplicatesOf(hosts, parts) : [],
    };
  }));
  return views.sort((a, b) => a.name.localeCompare(b.name));
}

/** True if a shard's part cannot become ready without an operator. */
function isBlocked({ problems, waitsFor, remedy }: ShardIndexStatus): boolean {
  return (problems.length > 0 && waitsFor !== undefined) || remedy !== undefined;
}

function stateOf(parts: readonly ShardIndexStatus[], isReady: boolean): IndexView["state"] {
  if (parts.some((it) => it.isDropping)) return "dropping";
  if (parts.some(isBlocked)) return "blocked";
  return isReady ? "ready" : "building";
}

/** Returns the keys of the sessions that share a unique value, in one group for each value. */
async function duplicatesOf(
  hosts: IndexHosts,
  parts: readonly ShardIndexStatus[],
): Promise<string[][]> {
  const { signature, name } = parts[0].spec;
  const terms = [...new Set(parts.flatMap((it) => it.duplicates))].slice(0, maxReported);
  const groups: string[][] = [];
  for (const term of terms) {
    const entries = { signature, name, term, range: rangeToTuple(allPositions), ...asStored };
    const input = { ...entries, isBackward: false, limit: maxReported };
    const { sessions } = await queryPage(hosts, input, false);
    if (sessions.length > 1) groups.push(sessions.map(([key]) => key));
  }
  return groups;
}

/** Returns the parts of all indexes with a name. @throws `not_found`. */
async function partsNamed(hosts: IndexHosts, name: string): Promise<ShardIndexStatus[][]> {
  const all = await readIndexes(hosts, "status");
  const found = all.filter(([it]) => it.spec.name === name);
  if (found.length > 0) return found;
  const hint = didYouMean(name, all.map(([it]) => it.spec.name));
  throw new MycnetError("not_found", `"${hosts.type}" has no index "${name}"${hint}`, {
    remedy: `\`mycnet sessions indexes ${hosts.type}\` lists them.`,
  });
}

/** Finds an index. Of several definitions, it prefers one with these fields, and a declared one. */
export async function findIndex(
  hosts: IndexHosts,
  name: string,
  fields: readonly string[] = [],
): Promise<IndexSpec> {
  const fits = ({ on, orderBy }: IndexSpec) =>
    on.every((it) => fields.includes(it)) &&
    fields.every((it) => on.includes(it) || it === orderBy);
  const score = (parts: ShardIndexStatus[]) =>
    2 * Number(fits(parts[0].spec)) + Number(parts.some((it) => it.isDeclared));
  const [best] = (await partsNamed(hosts, name)).sort((a, b) => score(b) - score(a));
  return best[0].spec;
}

/** Drops the definitions of an index that no running host declares. @throws `conflict` if none. */
export async function dropUndeclared(
  { hosts, declared }: IndexOperator,
  name: string,
): Promise<void> {
  const signatures = (await partsNamed(hosts, name)).map(([it]) => it.spec.signature);
  const declaredBy = await declared();
  const unused = signatures.filter((it) => !declaredBy.has(it));
  if (unused.length === 0) {
    const host = declaredBy.get(signatures[0]);
    const message = `"${host}" still declares ${labelOf(hosts.type, { name })}`;
    throw new MycnetError("conflict", message, {
      remedy: "Remove the index from the definition, deploy that, and then drop it.",
    });
  }
  for (const signature of unused) await dropIndex(hosts, signature);
}

/** Has an index built again from the sessions. */
export async function rebuildIndex(hosts: IndexHosts, name: string): Promise<void> {
  for (const parts of await partsNamed(hosts, name)) {
    const input = { signature: parts[0].spec.signature, ids: parts.map((it) => it.id) };
    await hosts.askHosts(parts.map((it) => it.shard), "rebuild", () => input);
  }
}

/**
 * Compares a part of an index with the sessions.
 * @param cursor the `next` of the last step, or "".
 */
export async function checkIndex(
  host: Pick<Host, "now">,
  hosts: IndexHosts,
  name: string,
  cursor: string,
): Promise<IndexCheckView> {
  const { signature } = await findIndex(hosts, name);
  const untilMs = host.now() + checkMs;
  const faults: IndexFault[] = [];
  let { shard, after } = parseCheckCursor(cursor, hosts);
  let sessions = 0;
  let entries = 0;
  while (shard < hosts.all.length) {
    const [{ result }] = await hosts.askHosts([shard], "check", () => ({ signature, after }));
    sessions += result.sessions;
    entries += result.entries;
    faults.push(...result.faults);
    if (result.next === undefined) shard++;
    after = result.next ?? "";
    if (host.now() >= untilMs || faults.length >= maxFaults) break;
  }
  return {
    sessions,
    entries,
    faults,
    next: shard < hosts.all.length ? cursorInLayout(hosts.layout, `${shard}/${after}`) : undefined,
  };
}

/**
 * Reads a cursor of the form `<shard>/<last row>`, which is valid only for one layout of shards.
 */
function parseCheckCursor(text: string, hosts: IndexHosts): { shard: number; after: string } {
  const cursor = cursorOfLayout(hosts.layout, text);
  if (cursor === undefined) {
    throw new MycnetError("conflict", `"${hosts.type}" was resharded during the check`, {
      remedy: "Start the check again.",
    });
  }
  const [, shard, after] = /^(\d{1,4})\/(.*)$/s.exec(cursor || "0/") ?? [];
  if (Number(shard) < hosts.all.length) return { shard: Number(shard), after };
  throw new MycnetError("invalid_argument", 'after: expected the "next" of an earlier step');
}
