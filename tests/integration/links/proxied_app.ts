/** The application of proxy_test.ts. It calls every peer, writes to a store, and logs each round. */
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { defineService, defineSession, type Node } from "../../../mod.ts";

export interface Round {
  readonly at: number;
  /** The nodes that answered a call, this one included. */
  readonly answered: readonly string[];
  /** Why a store write or a session call failed. */
  readonly failure: string | undefined;
  /** The fewest in-sync copies of a shard. */
  readonly copies: number;
  readonly voters: number;
  /** The hosts from which the accepted links come. */
  readonly sources: readonly string[];
  readonly members: Readonly<Record<string, string>>;
}

const names = defineService("names", {
  version: 1,
  methods: { own: { input: z.void(), output: z.string(), idempotent: true } },
});
const tally = defineSession("tally", {
  version: 1,
  shards: 2,
  state: z.object({ count: z.int() }),
  methods: { add: { input: z.void(), output: z.int() } },
});

async function round(node: Node): Promise<Round> {
  const at = Date.now();
  const timeout = "2s";
  const calls = ["a", "b", "c"].map((id) =>
    node.client(names).own(undefined, { node: id, timeout }).catch(() => [])
  );
  const writes = Promise.all([
    node.store("rounds", z.number()).set(node.id, at, { timeout }),
    node.session(tally, node.id).add(undefined, { timeout }),
  ]);
  const failure = await writes.then(() => undefined, String);
  const logs = failure ? [] : await node.get(replicationLog).status().catch(() => []);
  const copies = logs.find((it) => it.name === tally.name)?.shards.map((it) =>
    it.copies.filter(({ role }) => role === "primary" || role === "backup").length
  );
  const status = await node.get(coordination).status({ timeout }).catch(() => undefined);
  const accepted = node.get(peers).links().filter((it) => it.info.direction === "accepted");
  return {
    at,
    answered: (await Promise.all(calls)).flat(),
    failure,
    copies: Math.min(...copies ?? [0]),
    voters: status?.voters.length ?? 0,
    sources: [...new Set(accepted.map((it) => it.info.remoteAddress.replace(/:\d+$/, "")))],
    members: Object.fromEntries([
      [node.id, "alive"],
      ...node.members().map((it) => [it.id, it.state]),
    ]),
  };
}

export default (node: Node): void => {
  node.serve(names, { own: () => node.id });
  node.host(tally, { create: () => ({ count: 0 }), add: (_, { state }) => ++state.count });
  let isRunning = true;
  void node.closed.then(() => isRunning = false);
  void (async () => {
    while (isRunning) {
      console.error(JSON.stringify({ level: "info", message: "round", ...await round(node) }));
      await new Promise((resume) => setTimeout(resume, 100)); // Sets the rate.
    }
  })();
};
