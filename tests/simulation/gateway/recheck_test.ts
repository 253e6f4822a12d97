// Open streams and subscriptions when their client's permission changes.
import assert from "node:assert/strict";
import { z } from "zod";
import { CallError, defineService, MycnetError, serviceError } from "../../../mod.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";
import { asClient } from "../../../testing.ts";
import { desk, hostStreams, room } from "./guarded_app.ts";

/** Each stream counts up once a second. `verdicts` has the rule of each client. */
function streamTest(title, body) {
  Deno.test(title, () =>
    simulate({ seed: 1, runs: 1, stopNodes: false }, async (sim) => {
      const verdicts = {};
      const checkedAt = [];
      const add = async (id) => {
        const plugins = {
          static: { seeds: ["a:7000"] },
          file: {},
          raft: { bootstrap: id === "a" },
        };
        return (await sim.node(id, simulatedNode({ node: { type: "sclerotia" }, plugins }))).value;
      };
      const host = (node) =>
        hostStreams(node, ({ client }) => {
          checkedAt.push(sim.now);
          return verdicts[client.name]?.() ?? true;
        });
      const node = await add("a");
      let said = 0;
      const say = () => node.session(room, "lobby").say(said++, { timeout: "30s" });
      const talk = () => setInterval(() => say().catch(() => {}), 1000);
      const follow = (kind, name, options) => {
        const as = asClient(node, { name }, options);
        const items = kind === desk
          ? as.client(desk).ticks()
          : as.session(room, "lobby").subscribe({ after: 0 });
        const seen = { values: [], error: undefined };
        (async () => {
          for await (const item of items) seen.values.push(item.value ?? item);
        })().catch((error) => seen.error = error.code);
        return seen;
      };
      await body({ sim, node, add, host, talk, follow, verdicts, checkedAt });
    }));
}

function assertCaughtUp({ values, error }, before) {
  assert.equal(error, undefined);
  assert.ok(values.length > before, `${values.length} items, and ${before} before`);
  assert.deepEqual(values, [...values.keys()]);
}

for (const kind of [desk, room]) {
  streamTest(
    `a refusal ends a stream of ${kind.name} within 30 s, and a failure pauses it`,
    async (it) => {
      const { sim, follow, verdicts } = it;
      let middlewareRuns = 0;
      it.node.use((call, next) => (middlewareRuns += call.metadata.client ? 1 : 0, next()));
      it.host(it.node);
      it.talk();
      const rules = {
        removed: () => false, // The first client opens the feed that the others share.
        banned: () => Promise.reject(serviceError(kind, "banned", null)),
        failing: () => Promise.reject(new Error("the database is down")),
        unreachable: () => Promise.reject(new CallError("unavailable", "no database")),
        hanging: () => new Promise(() => {}),
        member: () => true,
      };
      const [removed, banned, ...others] = Object.keys(rules).map((name) => follow(kind, name));
      const exempt = follow(kind, "removed", { recheckInterval: false });
      await sim.run(3000);
      middlewareRuns = 0;
      Object.assign(verdicts, rules);
      await sim.run(30_000);
      assert.deepEqual([removed.error, banned.error], ["permission_denied", "application"]);
      const counts = others.map(({ values }) => values.length);
      await sim.run(10_000);
      assert.deepEqual(others.map(({ values }, at) => values.length - counts[at]), [0, 0, 0, 10]);

      delete verdicts.failing;
      delete verdicts.hanging;
      verdicts.unreachable = () => false;
      await sim.run(31_000);
      const [failing, unreachable, hanging] = others;
      for (const seen of [failing, hanging, exempt]) assertCaughtUp(seen, 33);
      assert.deepEqual([unreachable.error, unreachable.values.length], [
        "permission_denied",
        counts[1],
      ]);
      assert.equal(middlewareRuns, 0);
    },
  );
}

streamTest("streams that open together are checked at different times", async (it) => {
  it.host(it.node);
  await it.sim.run(3000);
  for (let at = 0; at < 60; at++) it.follow(room, `user-${at}`);
  await it.sim.run(1000);
  it.checkedAt.length = 0;
  await it.sim.run(24_000);
  assert.equal(it.checkedAt.length, 60);
  const bySecond = Map.groupBy(it.checkedAt, (ms) => Math.floor(ms / 1000));
  assert.ok(bySecond.values().every((checks) => checks.length < 10));
});

streamTest("a subscription outlasts a failing authorize at its next owner", async (it) => {
  const { sim, verdicts } = it;
  const first = await it.add("b");
  it.host(first);
  it.node.use(async (call, next) => {
    if (call.metadata.client !== "wrapped") return await next();
    const items = await next();
    return (async function* () {
      yield* items;
    })();
  });
  it.talk();
  await sim.run(3000);
  const streams = ["shared", "wrapped"].map((name) => it.follow(room, name));
  await sim.run(1000);
  verdicts.shared = verdicts.wrapped = () => Promise.reject(new CallError("not_found", "no table"));
  it.host(it.node);
  it.host(await it.add("c"));
  await sim.run(3000);
  await first.cluster.leave();
  await sim.run(3000);
  const before = streams[0].values.length;
  await sim.run(2000);
  assert.equal(streams[0].values.length, before);
  verdicts.shared = verdicts.wrapped = () => true;
  await sim.run(16_000);
  for (const seen of streams) assertCaughtUp(seen, before + 16);
});

streamTest("a subscription that middleware filters is rechecked too", async (it) => {
  it.node.use(async (call, next) => {
    const items = await next();
    if (call.side !== "server" || call.method !== "subscribe") return items;
    return (async function* () {
      for await (const item of items) if (item.value % 2 === 0) yield item;
    })();
  });
  it.host(it.node);
  it.talk();
  const seen = it.follow(room, "bob", { recheckInterval: "1s" });
  await it.sim.until(() => seen.values.length === 2);
  it.verdicts.bob = () => false;
  await it.sim.run(1000);
  assert.equal(seen.error, "permission_denied");
});

streamTest("a recheck asks for no history that the subscriber has not asked for", async (it) => {
  hostStreams(it.node, ({ input }) => input?.after === undefined);
  await it.sim.run(3000);
  const lobby = asClient(it.node, { name: "guest" }, { recheckInterval: "1s" }).session(
    room,
    "lobby",
  );
  setTimeout(it.talk, 2000);
  assert.equal((await lobby.subscribe()[Symbol.asyncIterator]().next()).value.value, 0);
  const invalid = await Array.fromAsync(lobby.subscribe({ after: -1 })).catch((error) => error);
  assert.equal(invalid.problem.errors.length, 1);
});

const watch = {
  input: z.object({ rooms: z.array(z.string()) }),
  stream: z.int(),
  endless: true,
  idempotent: true,
};
const feed = defineService("feed", { version: 1, methods: { watch } });

streamTest("a recheck gets the input as it was before the handler changed it", async ({ node }) => {
  const allowed = new Set(["lobby"]);
  node.serve(feed, {
    async *watch({ rooms }) {
      allowed.delete(rooms.pop());
      yield await new Promise((resolve) => setTimeout(resolve, 2000, 1));
    },
  }, { authorize: ({ input }) => input.rooms.every((it) => allowed.has(it)) });
  const page = asClient(node, { name: "bob" }, { recheckInterval: "1s" }).client(feed);
  await assert.rejects(Array.fromAsync(page.watch({ rooms: ["lobby"] })), {
    code: "permission_denied",
  });
});

streamTest("a client reopens its stream through any failure of authorize", async ({ node }) => {
  const failures = [undefined, "lock_held", "transaction_aborted", "state_lost"];
  node.serve(feed, {
    *watch() {
      yield failures.length;
      if (failures.length > 0) throw new CallError("unavailable", "a deploy");
    },
  }, {
    authorize() {
      const code = failures.shift();
      return code === undefined || Promise.reject(new MycnetError(code, "no answer"));
    },
  });
  const page = asClient(node, { name: "bob" }).client(feed);
  assert.deepEqual(await Array.fromAsync(page.watch({ rooms: [] })), [3, 0]);
});
