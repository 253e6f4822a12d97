/**
 * The contents of the primary and seed tiers: the cluster's nodes and its history.
 *
 * A history starts when the Raft group is bootstrapped or recovered, and its epoch counts the
 * recoveries before it. Of two histories, the one with the higher epoch wins. With equal epochs no
 * program can know which decisions matter, so neither overwrites the other, and an operator must
 * choose.
 */
import { defined, encode } from "@mycnet/protocols/codec";
import { type HeldSpore, type SporeTable, sporeTiers } from "@mycnet/protocols/spore";
import {
  type Candidacy,
  type Coordination,
  type Leadership,
  raceTimeout,
  type SporeDraft,
} from "../../core/mod.ts";
import { joinElection } from "../shared/coordination/elections.ts";
import type { LockSetup } from "../shared/coordination/locks.ts";
import type { NetworkEntry, NodeEntry } from "./kinds.ts";

/** A history of the cluster. */
export interface History {
  readonly id: string;
  readonly epoch: number;
}

/** How long a stopping writer tries to hand over its leadership, which needs a quorum. */
const farewellMs = 500;

/** Stands for election as a tier's writer. @param id The instance id of the exchange. */
export function standAsWriter(
  setup: LockSetup,
  id: string,
  write: (leadership: Leadership) => Promise<void>,
): Candidacy {
  const candidacy = joinElection(setup, `spores.${id}`, write);
  const withdraw = async () => await candidacy[Symbol.asyncDispose]();
  return {
    get elected() {
      return candidacy.elected;
    },
    [Symbol.asyncDispose]: () => raceTimeout(setup.host, farewellMs, withdraw(), () => {}),
  };
}

/** The history that this node takes part in. @throws `no_quorum`, `aborted`. */
export async function ownHistory(engine: Coordination, signal: AbortSignal): Promise<History> {
  return (await engine.status({ signal })).history ?? { id: "external", epoch: 0 };
}

/** The spores of a kind, from the latent tier upward. */
export function ofKind(table: SporeTable, kind: string): HeldSpore[] {
  return sporeTiers.toReversed().flatMap((tier) =>
    table.tier(tier).values().filter(({ spore }) => spore.kind === kind).toArray()
  );
}

/** Why a history conflicts with a seed spore, with the remedy. Undefined if it does not. */
export function contest(table: SporeTable, own: History): string | undefined {
  const [rival] = ofKind(table, "network")
    .map(({ spore, value }) => ({ spore, epoch: (value as NetworkEntry).epoch }))
    .filter(({ spore, epoch }) =>
      spore.tier === "seed" && spore.subject !== own.id && epoch >= own.epoch
    )
    .sort((a, b) => b.epoch - a.epoch);
  if (rival === undefined) return undefined;
  const told =
    `the seed spore written by "${rival.spore.origin}" describes a different history of this ` +
    "cluster";
  return rival.epoch > own.epoch
    ? `${told}, with recovery epoch ${rival.epoch}, which supersedes the local epoch ` +
      `${own.epoch}; if that history is lost, run \`mycnet coordination restore\` with its ` +
      "backup"
    : `${told} with the same recovery epoch ${own.epoch}: run \`mycnet coordination recover\` ` +
      `or \`restore\` on a node with the history that you want to keep`;
}

/**
 * The latest entry of each node in any tier, by id. The higher tiers copy from this, so the highest
 * generation wins, and then the node's own spore, regardless of rank.
 */
export function latestNodes(table: SporeTable): Map<string, NodeEntry> {
  const nodes = new Map<string, NodeEntry>();
  for (const { spore: { subject }, value } of ofKind(table, "node")) {
    const entry = value as NodeEntry;
    if (entry.generation > (nodes.get(subject)?.generation ?? -1)) nodes.set(subject, entry);
  }
  return nodes;
}

/** Drafts a spore for every known full node, and for the workers that are still there. */
export function nodeDrafts(table: SporeTable): SporeDraft[] {
  return [...latestNodes(table)]
    .filter(([id, { type }]) => type === "sclerotia" || table.tier("latent").has(`node/${id}`))
    .sort(([a], [b]) => a < b ? -1 : 1)
    .map(([subject, entry]) => ({ kind: "node", subject, body: encode(defined(entry)) }));
}
