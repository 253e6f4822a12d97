// Operations of many requests that a switch interrupts. Each goes on, or fails with a reason.
import assert from "node:assert/strict";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { sessions } from "../../../core/contracts/session_provider.ts";
import { cursorInLayout } from "../../../plugins/shared/shards/layout.ts";
import { scenario } from "../harness.ts";
import { askAdmin } from "../sessions/admin.ts";
import { once } from "../sessions/fixture.ts";
import { alone, note } from "../sessions/history_fixture.ts";
import { account, keysOf, World } from "./fixture.ts";

const initial = (key: string) => ({ key, state: { balance: 0, kind: "plain" } });

const selections = [{ prefix: "" }, { index: "byKind", where: { kind: "plain" } }];
for (const selection of selections) {
  scenario(`an update by ${Object.keys(selection)[0]} fails for a retry`, once, async (sim) => {
    const world = await World.start(sim, "a");
    const all = world.node.sessions(account);
    await all.importMany(keysOf(40).map(initial));
    let switched;
    const interrupted = all.updateMany(selection, async (state) => {
      switched ??= world.reshard({ shards: 5 });
      await switched;
      state.balance = 1;
    });
    await assert.rejects(interrupted, {
      code: "unavailable",
      message: /stopped after at least 0 sessions: "account" has been resharded/,
    });
    const repeated = await all.updateMany(selection, (state) => void (state.balance = 1));
    assert.equal(repeated.changed, 40);
  });
}

scenario("an import fails at once if its resharded type is dropped", once, async (sim) => {
  const world = await World.start(sim, "ab", account, "a");
  await world.reshard({ shards: 5 });
  let droppedAtMs;
  async function* source() {
    await world.cluster.hosted.get("a")[Symbol.asyncDispose]();
    await world.node.get(replicationLog).drop("account");
    droppedAtMs = sim.now;
    yield initial("k");
  }
  await assert.rejects(world.cluster.node("b").sessions(account).importMany(source()), {
    code: "unavailable",
    message: /resharded or dropped/,
  });
  assert.ok(sim.now - droppedAtMs < 1000, `${sim.now - droppedAtMs} ms`);
});

scenario("an export goes on in the new shards", once, async (sim) => {
  const world = await World.start(sim, "a");
  const keys = keysOf(40).sort();
  await world.node.sessions(account).importMany(keys.map(initial));
  await world.reshard({ shards: 5 });
  const rest = await askAdmin(world.node, "GET", "export", `account/export?after=${keys[9]}`);
  assert.deepEqual(rest.lines.map((it) => it.key), keys.slice(10));
});

scenario("an undo does not go on in the new shards", once, async (sim) => {
  const node = await alone(sim);
  await node.get(sessions).reshard("note", { shards: 2, dropHistory: true });
  const { id } = await node.sessions(note).importMany([{ key: "k", state: { n: 1 } }]);
  // The step before it has ended in the last of three shards.
  const continued = askAdmin(node, "POST", "undo", `note/undo?id=${id}&after=undo/2/0`);
  await assert.rejects(continued, { code: "conflict", message: /resharded during the undo/ });
  assert.equal((await askAdmin(node, "POST", "undo", `note/undo?id=${id}`)).undone, 1);
});

scenario("the check of an index does not go on in the new shards", once, async (sim) => {
  const world = await World.start(sim, "a");
  await world.addToEach(keysOf(20), 1);
  const check = (after: string) =>
    askAdmin(world.node, "GET", "indexes", `account/indexes/byKind/check?after=${after}`);
  await world.reshard({ shards: 5 });
  await assert.rejects(check("1/"), { code: "conflict", message: /resharded during the check/ });

  const [{ generation }] = await world.node.get(replicationLog).status();
  assert.equal((await check(cursorInLayout(generation, "0/"))).sessions, 20);
  await world.reshard({ shards: 3 });
  await assert.rejects(check(cursorInLayout(generation, "1/")), { code: "conflict" });
});
