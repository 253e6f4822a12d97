// A missing claim proves that a value is unused only to the newest code, and not just after a loss.
import assert from "node:assert/strict";
import { z } from "zod";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { databases } from "../../../core/contracts/store.ts";
import { defineSession } from "../../../mod.ts";
import { messagesOf } from "../../harness/message_counts.ts";
import { rotRows } from "../../harness/session_rows.ts";
import { storeOf } from "../coordination/damage.ts";
import { journalsOf } from "../damaged_disk.ts";
import { scenario } from "../harness.ts";
import { ProgramCluster } from "../sessions/program.ts";
import { byEmail, item, Items, keyOf, keysOf, once, patient } from "./fixture.ts";

const typeOf = (stateVersion, field) =>
  defineSession("user", {
    version: 1,
    stateVersion,
    shards: 4,
    state: z.object({ [field]: z.string(), visits: z.int() }),
    methods: {
      set: { input: z.string(), output: z.void() },
      visit: { input: z.void(), output: z.void() },
    },
    indexes: { byEmail: { on: [field], unique: true } },
  });
const v1 = typeOf(1, "email");
const v2 = typeOf(2, "mail");
const program = (type, field, more = {}) => (node) =>
  node.host(type, {
    create: () => ({ [field]: "", visits: 0 }),
    set: (to, { state }) => void (state[field] = to),
    visit: (_, { state }) => void state.visits++,
    ...more,
  });

scenario("older code is not told that a user is missing after a field's rename", {
  seeds: 1,
  runs: 1,
}, async (sim) => {
  const cluster = await ProgramCluster.start(sim, "a", program(v1, "email"));
  await cluster.node("a").session(v1, "ann").set("ann@x");
  await cluster.deploy(
    "a",
    program(v2, "mail", { migrate: (old) => ({ mail: old.email, visits: old.visits }) }),
  );
  const node = cluster.node("a");
  await node.session(v2, "ann").visit();
  await sim.run(5000);
  const found = await node.sessions(v1).index("byEmail", { email: "ann@x" }).first({
    timeout: "2s",
  }).catch((it) => it.message);
  assert.match(found, /has sessions of state version 2/);
});

scenario("older code gets no miss after a rename by code without an index", once, async (sim) => {
  const old = item({ byEmail });
  const items = await Items.start(sim, "a", old);
  await items.set("ann", { email: "ann@x" });
  items.migrate = ({ email }) => ({ mail: email });
  await items.deploy(item({}, { stateVersion: 2 }));
  await items.set("ann", { visits: 1 });
  await sim.run(5000);
  await items.deploy(old);
  const assertRefused = async () => {
    for (const email of ["ann@x", ...keysOf(8)]) {
      const finding = items.index("byEmail", { email }).first();
      await assert.rejects(finding, /has sessions of state version 2/);
    }
  };
  await assertRefused();
  await items.admin("POST", "/byEmail/rebuild");
  await sim.run(5000);
  await assertRefused();
});

scenario("a value that an accepted loss brings back is found at once", once, async (sim) => {
  const plugins = { "replication-log": { copies: 1, minCopies: 1 } };
  const items = await Items.start(sim, "abc", item({ byEmail }), plugins);
  const find = (email) => items.index("byEmail", { email }).first(patient);
  await items.fill(24, (at) => ({ email: keyOf(at) }));
  const usualMessages = await messagesOf(sim, () => find("nobody"));
  await items.node.sessions(items.definition).bytes(); // It stores a checkpoint.
  await items.fill(24, (at) => ({ email: `new${at}` }));
  await sim.run(2000);
  const [host] = items.hosts;
  const shard = [0, 1, 2, 3].find((it) => items.ownerOf(it) === host);
  const database = host.value.get(databases).files.get("sessions.db");
  host.crash();
  rotRows(database, (it) => it.key === "x");
  for (const name of await journalsOf(host)) await storeOf(host).remove(name);
  await host.start();
  await sim.run(10_000);
  const log = items.node.get(replicationLog);
  const routes = log.routes("item");
  const { lineage } = routes.term(shard);
  const restarted = Promise.withResolvers();
  using _watch = routes.onChange(() => {
    if (routes.term(shard).lineage !== lineage) restarted.resolve();
  });
  const keys = keysOf(24).filter((it) => items.shardOf(it) === shard);
  const finding = restarted.promise.then(() => Promise.all(keys.map(find)));
  await log.acceptLoss("item");
  assert.deepEqual((await finding).map((it) => it?.key), keys);
  await sim.run(5000);
  assert.equal(await messagesOf(sim, () => find("nobody")), usualMessages);
});
