// Indexes after rows of a sessions.db have rotted.
import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { databases } from "../../../core/contracts/store.ts";
import { shards as shardRuntime } from "../../../plugins/data/shards/contract.ts";
import { rotRows, type RowName, storedRows } from "../../harness/session_rows.ts";
import { storeOf } from "../coordination/damage.ts";
import { journalsOf } from "../damaged_disk.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { byEmail, byOwner, item, Items, keyOf, keysOf, once, patient } from "./fixture.ts";

const count = 120;
const few = { ...once, seeds: 3 };
const owned = (at: number) => ({ owner: `o${at % 2}`, rank: at, email: `e${at}` });
const isRecord = (row: RowName) => row.key.startsWith('"');
const isOfIndex = (row: RowName) => /^x./.test(row.key);
const isCatalog = (row: RowName) => row.key === "x";

/** Crashes a host after a checkpoint, and damages the chosen rows. */
async function rot(items: Items, host, isChosen: (row: RowName) => boolean): Promise<void> {
  const { open } = host.value.get(shardRuntime);
  await items.sim.until(() => open !== undefined, 1000);
  await (await open("item")).askAll("total", { of: "bytes" });
  const database = host.value.get(databases).files.get("sessions.db");
  host.crash();
  const nameOf = ({ shard, key }: RowName) => `${shard}/${key}`;
  const chosen = new Set((await storedRows(database)).filter(isChosen).map(nameOf));
  assert.ok(chosen.size > 0, "no row was damaged");
  rotRows(database, (it) => chosen.has(nameOf(it)));
}

/** Compares both indexes with a listing, and tries to take every email. Returns the listed keys. */
async function assertCorrect(items: Items): Promise<string[]> {
  const listed = await Array.fromAsync(items.node.sessions(items.definition).list());
  for (const owner of ["o0", "o1"]) {
    const expected = listed.filter((it) => it.state.owner === owner).map((it) => it.key);
    assert.deepEqual(await items.keys("byOwner", { owner }), expected);
  }
  const keys = listed.map((it) => it.key);
  for (let at = 0; at < count; at++) {
    const email = `e${at}`;
    const isTaken = keys.includes(keyOf(at));
    assert.deepEqual(await items.keys("byEmail", { email }), isTaken ? [keyOf(at)] : []);
    const taking = items.set(`new${at}`, { email });
    await (isTaken ? assert.rejects(taking, { code: "unique_violation" }) : taking);
  }
  assert.deepEqual([await items.check("byOwner"), await items.check("byEmail")], [[], []]);
  return keys;
}

extendedScenario(
  "indexes are correct after a sessions.db is rebuilt from other copies",
  few,
  async (sim) => {
    const items = await Items.start(sim, "abc", item({ byOwner, byEmail }));
    await items.fill(count, owned);
    const host = items.ownerOf(0);
    await rot(items, host, (it) => isCatalog(it) || sim.random.chance(0.3));
    await host.start();
    await sim.run(60_000);
    await assertHeals(sim, items.hosts);
    assert.ok(sim.logs.some((it) => /Replaced the damaged session/.test(it.message)));
    assert.ok(
      [0, 1, 2, 3].some((it) => items.ownerOf(it) === host),
      "the repaired host is not asked",
    );
    assert.deepEqual(await assertCorrect(items), keysOf(count));
  },
);

const losses: Record<string, (row: RowName, chance: (share: number) => boolean) => boolean> = {
  "sessions": (row, chance) => isRecord(row) && chance(0.2),
  "entries and claims of one shard": (row, chance) =>
    row.shard === 1 && isOfIndex(row) && chance(0.5),
  "a catalog": (row) => row.shard === 1 && isCatalog(row),
  "rows of all kinds": (_, chance) => chance(0.2),
};

for (const [kind, isLost] of Object.entries(losses)) {
  scenario(`indexes are correct after the accepted loss of ${kind}`, few, async (sim) => {
    const plugins = { "replication-log": { copies: 1 } };
    const items = await Items.start(sim, "a", item({ byOwner, byEmail }), plugins);
    await items.fill(count, owned);
    const [host] = items.hosts;
    const lost: string[] = [];
    await rot(items, host, (row) => {
      const isChosen = isLost(row, (share) => sim.random.chance(share));
      if (isChosen && isRecord(row)) lost.push(JSON.parse(row.key));
      return isChosen;
    });
    for (const name of await journalsOf(host)) await storeOf(host).remove(name);
    await host.start();
    await sim.run(10_000);
    assert.notDeepEqual(await items.node.get(replicationLog).acceptLoss("item"), []);
    await items.index("byOwner", { owner: "o0" }).count(patient);
    assert.deepEqual(await assertCorrect(items), keysOf(count, (at) => !lost.includes(keyOf(at))));
    assert.equal(items.reasons, "");
  });
}
