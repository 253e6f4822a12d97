// A deploy adds state fields with defaults, and old sessions lack them.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import type { Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { once } from "./fixture.ts";
import { type Program, ProgramCluster } from "./program.ts";

const comment = z.object({ text: z.string() });
const v1 = defineSession("ticket", {
  version: 1,
  shards: 2,
  state: z.object({ comments: z.array(comment), legacy: z.string().optional() }),
  methods: {
    comment: { input: z.string(), output: z.void() },
    tagLater: { input: z.int(), output: z.void() },
    tag: { input: z.string(), output: z.void() },
  },
});
const first: Program = (node) =>
  node.host(v1, {
    create: () => ({ comments: [], legacy: "kept" }),
    comment: (text, { state }) => void state.comments.push({ text }),
    tagLater: (after, { setTimer }) => setTimer("t", { method: "tag", input: "timer", after }),
    tag: () => {},
  });

const v2 = defineSession("ticket", {
  version: 2,
  shards: 2,
  state: z.object({
    comments: z.array(comment.extend({ likes: z.int().default(0) })),
    tags: z.array(z.string()).default([]),
    token: z.number().default(() => Math.random()),
  }),
  methods: {
    tag: v1.methods.tag,
    token: { input: z.void(), output: z.number() },
    read: { input: z.void(), output: z.unknown(), readOnly: true },
  },
});
const second: Program = (node) =>
  node.host(v2, {
    create: () => ({ comments: [] }),
    tag: (tag, { state }) => void state.tags.push(tag),
    token: (_, { state }) => state.token,
    read: (_, { state }) => state,
  });

/** Creates sessions with the first version, and deploys the second. */
async function deployed(sim: Simulation, keys: readonly string[]): Promise<ProgramCluster> {
  const cluster = await ProgramCluster.start(sim, "a", first);
  for (const key of keys) await cluster.node("a").session(v1, key).comment("old");
  await cluster.node("a").session(v1, "timer").tagLater(60_000);
  await cluster.deploy("a", second);
  return cluster;
}

scenario("methods, timers and transactions get the defaults", once, async (sim) => {
  const cluster = await deployed(sim, ["method", "transaction"]);
  const node = cluster.node("a");
  await node.session(v2, "method").tag("method");
  await node.transaction((tx) => tx.session(v2, "transaction").tag("transaction"));
  await sim.run(60_000);
  await cluster.deploy("a", first);
  await cluster.node("a").session(v1, "method").comment("after the rollback");
  const entries = await Array.fromAsync(cluster.node("a").sessions(v1).list());
  assert.equal(entries.length, 3);
  for (const { key, state } of entries) {
    assert.partialDeepStrictEqual(state, { tags: [key], legacy: "kept" });
  }
  assert.deepEqual(entries[0].state.comments, [
    { text: "old", likes: 0 },
    { text: "after the rollback" },
  ]);
});

scenario(
  "reads and listings get the defaults, and only other calls store them",
  once,
  async (sim) => {
    const node = (await deployed(sim, ["k"])).node("a");
    const session = node.session(v2, "k");
    const listed = async () => (await Array.fromAsync(node.sessions(v2).list()))[0];
    const expected = { comments: [{ text: "old", likes: 0 }], tags: [], legacy: "kept" };
    const before = await listed();
    assert.partialDeepStrictEqual(before.state, expected);
    assert.partialDeepStrictEqual(await session.read(), expected);
    await node.transaction((tx) => tx.session(v2, "k").read());
    assert.equal((await listed()).bytes, before.bytes);

    const token = await session.token();
    assert.equal(await session.token(), token);
    assert.equal((await listed()).state.token, token);
  },
);
