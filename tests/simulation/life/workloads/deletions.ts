/** Sessions and keys of a store that are deleted or expire. Nothing of them may stay or return. */
import { z } from "zod";
import { defineSession, type Node } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";

const lifetimeMs = 3000;
const noInput = { input: z.void(), output: z.void() };
const parts = {
  version: 1,
  shards: 1,
  state: z.object({ code: z.string().optional() }),
  methods: { issue: noInput, revoke: noInput },
  indexes: { byCode: { on: [], orderBy: "code" } },
} as const;
const badge = defineSession("badge", parts);
const pass = defineSession("pass", { ...parts, expireAfter: lifetimeMs });
const codesOf = (node: Node, type: typeof badge) => node.store(`${type.name}-codes`, z.boolean());

function host(node: Node, type: typeof badge): void {
  node.host(type, {
    create: () => ({}),
    issue: (_, { key, state }) => void (state.code = key),
    revoke: (_, context) => context.delete(),
  });
}

/** Counts the entries of an id in the index and in the store. */
async function tracesOf(node: Node, type: typeof badge, id: string): Promise<number> {
  const entries = await node.sessions(type).index("byCode", { code: { gte: id, lte: id } }).count();
  return entries + Number(await codesOf(node, type).get(id) !== undefined);
}

/** Names the sessions and keys that should be gone, and an index that differs from the listing. */
async function remainsOf(node: Node, type: typeof badge, isGone: (id: string) => boolean) {
  const sessions = await Array.fromAsync(node.sessions(type).list());
  const entries = await node.sessions(type).index("byCode", {}).count();
  if (entries !== sessions.length) return [`${sessions.length} sessions have ${entries} entries`];
  const stored = [...sessions, ...await codesOf(node, type).list()];
  return stored.filter((it) => isGone(it.key)).map((it) => `${it.key} is still there`);
}

export function deletions(life: Life): Workload {
  const deleted = life.ledgers.open("restore");
  return {
    host: (node) => host(node, badge),
    async request(node, id) {
      const beganMs = life.sim.now;
      await Promise.all([node.session(badge, id).issue(), codesOf(node, badge).set(id, true)]);
      await Promise.all([node.session(badge, id).revoke(), codesOf(node, badge).delete(id)]);
      deleted.acknowledge(id);
      const traces = await tracesOf(node, badge, id);
      if (traces > 0) life.wrongAnswer(`${id} is found after its deletion`, beganMs);
    },
    check: (node) => remainsOf(node, badge, (id) => deleted.writes.has(id)),
  };
}

export function expiry(life: Life): Workload {
  return {
    host: (node) => host(node, pass),
    async request(node, id) {
      const beganMs = life.sim.now;
      await node.session(pass, id).issue();
      await codesOf(node, pass).set(id, true, { ttl: lifetimeMs });
      const traces = await tracesOf(node, pass, id);
      const isEarly = traces < 2 && life.sim.now < beganMs + lifetimeMs;
      // Expiry follows the wall clocks, which a fault may set.
      if (isEarly) life.failUnlessDisturbed(`${id} has expired early`);
    },
    check: (node) => remainsOf(node, pass, () => true),
  };
}
