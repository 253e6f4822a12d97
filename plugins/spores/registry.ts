/**
 * What the primary and the seed tier say: the nodes of the cluster, and its history.
 *
 * A *history* begins when the coordination group is founded or recovered, and its *epoch* counts the
 * recoveries before it. Of two histories that of the higher epoch goes on. Between equal epochs no
 * machine can know which decisions matter, so neither writes over the other, and a person is asked.
 */
import { defined, encode } from "@mycnet/protocols/codec";
import { type HeldSpore, type SporeTable, sporeTiers } from "@mycnet/protocols/spore";
import type { Coordination } from "../../core/contracts/coordination.ts";
import type { SporeDraft } from "../../core/contracts/spores.ts";
import { standForElection } from "../shared/coordination/elections.ts";
import type { Candidacy, Leadership } from "../../core/contracts/locks.ts";
import type { LockSetup } from "../shared/coordination/locks.ts";
import { atMost } from "../../core/kernel/host.ts";
import type { NetworkEntry, NodeEntry } from "./kinds.ts";

/** A history of the cluster. */
export interface History {
  readonly id: string;
  readonly epoch: number;
}

/** How long a writer that stops tries to hand its office on, in ms. Without a majority it cannot. */
const farewellMs = 500;

/** Stands for the office of writing a tier. @param id the instance id of the exchange. */
export function standAsWriter(
  setup: LockSetup,
  id: string,
  write: (office: Leadership) => Promise<void>,
): Candidacy {
  const candidacy = standForElection(setup, `spores.${id}`, write);
  const withdraw = async () => await candidacy[Symbol.asyncDispose]();
  return {
    get elected() {
      return candidacy.elected;
    },
    [Symbol.asyncDispose]: () => atMost(setup.host, farewellMs, withdraw(), () => {}),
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

/** Why a history may not speak for the cluster, with what helps; undefined: it may. */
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
 * The latest that any tier knows of each node, by id. The higher tiers copy from here, so it goes by
 * the node's start and then by its own word, not by rank.
 */
export function latestNodes(table: SporeTable): Map<string, NodeEntry> {
  const nodes = new Map<string, NodeEntry>();
  for (const { spore: { subject }, value } of ofKind(table, "node")) {
    const entry = value as NodeEntry;
    if (entry.generation > (nodes.get(subject)?.generation ?? -1)) nodes.set(subject, entry);
  }
  return nodes;
}

/** What is to be said of every node that is known. */
export function nodeDrafts(table: SporeTable): SporeDraft[] {
  return [...latestNodes(table)].sort(([a], [b]) => a < b ? -1 : 1)
    .map(([subject, entry]) => ({ kind: "node", subject, body: encode(defined(entry)) }));
}
