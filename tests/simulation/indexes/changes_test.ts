// Indexes that are added, changed, rolled back, dropped and restored while the cluster runs.
import assert from "node:assert/strict";
import { z } from "zod";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { byEmail, byOwner, byTag, item, Items, keyOf, keysOf, once } from "./fixture.ts";

const owned = (at: number) => ({ owner: `o${at % 2}`, rank: at, email: `e${at}` });
const even = (count: number) => keysOf(count, (at) => at % 2 === 0);

extendedScenario(
  "one host adds an index, the others keep it, and it never answers in part",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", item());
    await items.fill(3000, owned);
    const [first] = items.hosts;
    items.deployed.set("a", item({ byOwner, byEmail }));
    await first.stop();
    await first.start();
    items.definition = items.deployed.get("a");
    assert.equal(await items.index("byOwner", { owner: "o0" }).count({ timeout: "2m" }), 1500);
    const status = await items.until("byEmail");
    assert.deepEqual([status.sessionsRead, status.readyShards, status.isDeclared], [3000, 4, true]);

    await items.deploy(item(), [first]);
    await items.set(keyOf(1), { owner: "o0", rank: -1 });
    await assert.rejects(items.set("new", { email: "e7" }), {
      code: "unique_violation",
      remedy: /drop-index item byEmail/,
    });
    assert.deepEqual(await items.keys("byOwner", { owner: "o0" }, { limit: 1000 }), [
      keyOf(1),
      ...even(3000),
    ]);
    assert.equal((await items.status("byOwner")).isDeclared, false);
  },
);

extendedScenario(
  "a new unique index reports the duplicates, until they are corrected",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", item());
    await items.fill(50, (at) => ({ email: at < 6 ? "same" : `e${at}` }));
    await items.deploy(item({ byEmail }));
    assert.deepEqual((await items.until("byEmail")).duplicates, [keysOf(6)]);
    assert.match(items.reasons, /"byEmail" of "item" is unique, but has duplicates/);
    assert.equal((await items.check("byEmail")).length, 6);
    assert.deepEqual(await items.keys("byEmail", { email: "same" }), keysOf(6));
    await assert.rejects(items.set("new", { email: "same" }), { code: "unique_violation" });
    await items.set(keyOf(0), { note: "it stays usable" });
    for (const key of keysOf(5)) await items.set(key, { email: key });
    await assertHeals(sim, items.hosts);
    assert.deepEqual((await items.status("byEmail")).duplicates, []);
  },
);

extendedScenario("a session beyond a limit blocks a new index, and is named", once, async (sim) => {
  const items = await Items.start(sim, "abc", item());
  await items.set("big", { tags: Array.from({ length: 200 }, (_, at) => at) });
  await items.deploy(item({ byTag }));
  await assert.rejects(items.keys("byTag", { tags: 1 }), {
    code: "conflict",
    message: /session "big".*200 entries/,
  });
  const { state, problems } = await items.status("byTag");
  assert.deepEqual([state, problems[0].key], ["blocked", "big"]);
  assert.match(items.reasons, /"byTag" of "item" cannot hold a session/);
  await items.set("big", { note: "it stays usable" });
  await items.set("big", { tags: [1] });
  assert.deepEqual(await items.keys("byTag", { tags: 1 }), ["big"]);
  await assertHeals(sim, items.hosts);
});

extendedScenario(
  "an index follows migrate, and a session that fails affects only itself",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", item({ byOwner, byEmail }));
    await items.fill(600, owned);
    items.migrate = (state) => {
      if (state.rank === 7) throw new Error("it is odd");
      return { ...state, owner: state.owner.toUpperCase(), email: state.email.toUpperCase() };
    };
    await items.deploy(item({ byOwner, byEmail }, { stateVersion: 2 }));
    assert.deepEqual(await items.keys("byOwner", { owner: "O0" }), even(600));
    assert.match(items.reasons, /a session of "item" cannot be migrated/);
    await assert.rejects(
      items.index("byOwner", { owner: "o1" }).page({ timeout: "3s" }),
      /item\/k00007.*it is odd/,
    );
    assert.deepEqual((await items.status("byOwner")).problems.map((it) => it.key), [keyOf(7)]);
    await items.session(keyOf(7)).remove();
    assert.deepEqual(await items.keys("byOwner", { owner: "O0" }), even(600));
    assert.deepEqual(await items.keys("byOwner", { owner: "o0" }), []);
    await assertHeals(sim, items.hosts);
    await assert.rejects(items.set("new", { email: "E4" }), { code: "unique_violation" });
    await items.set("new", { email: "e4" });
  },
);

scenario("health says why some queries fail after a rollback", once, async (sim) => {
  const newer = item({ byOwner }, { stateVersion: 2 });
  const items = await Items.start(sim, "a", newer);
  await items.fill(20, owned);
  await items.deploy(item({ byOwner }));
  await assert.rejects(items.keys("byOwner", { owner: "o0" }), /has state version 2/);
  assert.deepEqual(await items.keys("byOwner", { owner: "nobody" }), []);
  assert.match(items.reasons, /"byOwner" of "item" has sessions of state version 2/);
  await items.deploy(newer);
  await items.until("byOwner");
  assert.doesNotMatch(items.reasons, /byOwner/);
});

extendedScenario(
  "an index finds the default of a field, also in sessions that older code creates",
  once,
  async (sim) => {
    const byStatus = { on: ["info.status"] };
    const stateWith = (status) => z.looseObject({ info: z.object({ status }).prefault({}) });
    const older = item({ byStatus }, { state: stateWith(z.string().optional()) });
    const newer = item({ byStatus }, { version: 2, state: stateWith(z.string().default("open")) });
    const items = await Items.start(sim, "abc", older);
    await items.fill(20, () => ({ a: 1 }));
    await items.deploy(newer, items.hosts.slice(2));
    await items.fill(40, () => ({ a: 2 }));
    const open = { "info.status": "open" };
    assert.equal(
      await items.node.sessions(newer).index("byStatus", open).count({ timeout: "2m" }),
      40,
    );

    await items.deploy(older);
    await items.set("after the rollback", { a: 1 });
    const all = await Array.fromAsync(items.node.sessions(older).list());
    const changed = all.filter((it) => it.state.info.status === "open").map((it) => it.key);
    assert.ok(changed.length > 0 && changed.length < 40, "only the canary's calls store it");
    assert.deepEqual(await items.keys("byStatus", open), changed);
    assert.equal((await items.status("byStatus")).state, "ready");
  },
);

extendedScenario(
  "an index is dropped with its rows, once no host declares it",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", item());
    await items.fill(600, owned);
    const sessions = () => items.node.sessions(items.definition);
    const bytes = await sessions().bytes();
    await items.deploy(item({ byEmail }));
    await items.until("byEmail");
    assert.ok(await sessions().bytes() > 1.5 * bytes);
    await assert.rejects(items.admin("DELETE", "/byEmail"), {
      code: "conflict",
      message: /still declares/,
    });
    await items.deploy(item());
    await items.admin("DELETE", "/byEmail");
    await items.set(keyOf(0), { email: "e1" });
    await items.deploy(item());
    assert.deepEqual((await items.admin("GET")).indexes, []);
    assert.ok(await sessions().bytes() < bytes + 1000);
  },
);

extendedScenario(
  "two definitions of one name answer side by side during a deploy",
  once,
  async (sim) => {
    const older = item({ mine: { on: ["owner"] } });
    const newer = item({ mine: byOwner });
    const items = await Items.start(sim, "abc", older);
    await items.fill(6, (at) => ({ owner: "ada", rank: -at }));
    await items.deploy(newer, items.hosts.slice(2));
    assert.deepEqual(await items.keys("mine", { owner: "ada" }), keysOf(6));
    items.definition = newer;
    assert.deepEqual(await items.keys("mine", { owner: "ada" }), keysOf(6).reverse());
    await items.deploy(newer);
    await items.admin("DELETE", "/mine");
    assert.deepEqual((await items.admin("GET")).indexes.map((it) => it.orderBy), ["rank"]);
  },
);

extendedScenario(
  "a restore of a cluster, of a type and of a key keeps the indexes correct",
  once,
  async (sim) => {
    const items = await Items.start(sim, "abc", item({ byOwner, byEmail }));
    await items.fill(600, owned);
    const file = await items.backUp();
    for (const options of [{}, { types: ["item"] }]) {
      await items.set(keyOf(0), { owner: "o1", email: "other" });
      await items.set("thief", { owner: "o0", rank: 0, email: "e0" });
      await assert.rejects(items.restore(file, { types: ["item"], key: keyOf(0) }), {
        code: "unique_violation",
      });
      await items.restore(file, options);
      await assert.rejects(items.set("thief", { email: "e598" }), { code: "unique_violation" });
      assert.deepEqual(await items.keys("byOwner", { owner: "o0" }), even(600));
      assert.deepEqual(await items.keys("byEmail", { email: "other" }), []);
    }
    await items.session(keyOf(0)).remove();
    await items.restore(file, { types: ["item"], key: keyOf(0) });
    assert.deepEqual(await items.keys("byEmail", { email: "e0" }), [keyOf(0)]);

    const other = await Items.start(sim, "x", item({ byOwner }, { shards: 3 }));
    await other.restore(file);
    assert.deepEqual(await other.keys("byOwner", { owner: "o0" }), even(600));
  },
);
