// Sessions that lack an index's ordered field, in new indexes and in those of an upgraded cluster.
import assert from "node:assert/strict";
import { coordination } from "../../../core/contracts/coordination.ts";
import {
  encodeFormat,
  formatRecord,
  oldestFormat,
  upgrade,
} from "../../../plugins/shared/node/cluster_format.ts";
import type { Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { byOwner, item, Items, keyOf, keysOf, once, patient } from "./fixture.ts";

const ada = { owner: "ada" };
const indexes = { byOwner, byRank: { on: [], orderBy: "rank" } };

/** Starts a cluster whose indexes are built as release 9 builds them. */
async function startUnfinalized(sim: Simulation): Promise<Items> {
  const items = await Items.start(sim, "abc", item());
  const value = encodeFormat(oldestFormat);
  await items.node.get(coordination).commit({ then: [{ ...formatRecord, value }] });
  await items.deploy(item(indexes));
  return items;
}

scenario(
  "a session without the ordered field comes last, and is in no range",
  once,
  async (sim) => {
    const items = await Items.start(sim, "a", item(indexes));
    await items.set("absent", ada);
    await items.set("absent too", ada);
    await items.set("null", { ...ada, rank: null });
    await items.set("number", { ...ada, rank: 1 });
    await items.set("text", { ...ada, rank: "\u{10ffff}" });
    await items.set("no owner", {});
    const all = ["null", "number", "text", "absent", "absent too"];
    assert.deepEqual(await items.keys("byOwner", ada, { limit: 1 }), all);
    assert.deepEqual(
      await items.keys("byOwner", ada, { limit: 1, order: "desc" }),
      all.toReversed(),
    );
    assert.deepEqual(await items.keys("byOwner", { ...ada, rank: { gte: "" } }), ["text"]);
    assert.deepEqual(await items.keys("byOwner", { ...ada, rank: { lt: 9 } }), ["number"]);
    assert.deepEqual(await items.keys("byRank", {}), all.slice(0, 3));

    await items.set("absent", { rank: 0 });
    await items.session("absent too").remove();
    assert.deepEqual(await items.keys("byOwner", ada), ["null", "absent", "number", "text"]);
    assert.deepEqual(await items.check("byOwner"), []);
  },
);

scenario("finalizing adds such sessions while queries and changes go on", once, async (sim) => {
  const items = await startUnfinalized(sim);
  await items.fill(3000, (at) => at % 2 === 0 ? { ...ada, rank: at } : ada);
  const query = items.index("byOwner", ada);
  assert.equal(await query.count(), 1500, "release 9 could not maintain the other entries");
  const pages = query.watch({ order: "desc", limit: 1 })[Symbol.asyncIterator]();
  assert.equal((await pages.next()).value[0].key, keyOf(2998));

  await items.node.get(upgrade).finalize();
  const counts: number[] = [];
  for (let at = 1; counts.at(-1) !== 3000; at += 2) {
    assert.ok(at < 400, `${counts}`);
    counts.push(await query.count({ timeout: "100ms" }));
    await items.set(keyOf(at), { rank: -at });
  }
  assert.ok(counts.some((it) => it > 1500 && it < 3000), `${counts}`);
  while ((await pages.next()).value[0].key !== keyOf(2999));
  await pages.return!();
  await sim.run(5000);
  assert.deepEqual((await items.keys("byOwner", ada)).sort(), keysOf(3000));
  assert.deepEqual(await items.check("byOwner"), []);
});

scenario("finalizing also adds them as `migrate` converts them", once, async (sim) => {
  const items = await startUnfinalized(sim);
  const stored = [{ owner: "ADA" }, { owner: "ADA", place: 1 }, { owner: "ADA", rank: 2 }, {
    other: 1,
  }];
  await items.fill(40, (at) => stored[at % 4]);
  items.migrate = ({ place }) => place === undefined ? ada : { ...ada, rank: place };
  await items.deploy(item(indexes, { stateVersion: 2 }));
  assert.equal(await items.index("byOwner", ada).count(patient), 10);

  await items.node.get(upgrade).finalize();
  await sim.run(5000);
  assert.deepEqual((await items.keys("byOwner", ada)).sort(), keysOf(40));
  assert.deepEqual(await items.keys("byOwner", { owner: "ADA" }), []);
  assert.deepEqual(await items.check("byOwner"), []);
});
