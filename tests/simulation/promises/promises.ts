/** What every kind of work promises. Each promise is a row of the table in the manual. */
import assert from "node:assert/strict";
import type { Simulation } from "../../../simulation.ts";
import { restartPlugins } from "../../harness/reload.ts";
import type { Kind } from "./kinds.ts";
import { checkEach, inputOf, type Lane, lanesOf, World } from "./world.ts";

export interface WorkPromise {
  /** Its row in the manual. */
  readonly title: string;
  readonly sentence: string;
  /** The kinds to which it does not apply, each with the reason that the manual gives. */
  readonly exempt: Readonly<Record<string, string>>;
  check(sim: Simulation, kinds: readonly Kind[]): Promise<void>;
}

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

function assertNotStarted(lane: Lane, id: string): void {
  assert.equal(lane.work(id).starts.length, 0, `"${id}" started; it is ${lane.work(id).outcome}`);
}

/** Makes handlers wait, and returns the function that lets them go on. */
function hold(lanes: readonly Lane[]): () => void {
  let isHeld = true;
  for (const lane of lanes) {
    lane.behave = async () => {
      while (isHeld) await sleep(200);
    };
  }
  return () => isHeld = false;
}

function exemptAll(kinds: readonly string[], reason: string): Record<string, string> {
  return Object.fromEntries(kinds.map((kind) => [kind, reason]));
}

const messages = ["request", "best-effort message", "high message", "guaranteed message"];
const maxKills = 4;
const noDeadline = "It has no deadline and no signal.";

export const promises: readonly WorkPromise[] = [
  {
    title: "input",
    sentence: "The handler gets the input as it was at the call.",
    exempt: { "cron job": "It has no input." },
    async check(sim, kinds) {
      const lanes = lanesOf(kinds);
      const { caller, server } = await World.start(sim, lanes);
      // The first call takes another path than later ones, and so does a call to the own node.
      const senders = { first: caller, second: caller, local: server, "second local": server };
      for (const [id, sender] of Object.entries(senders)) {
        for (const lane of lanes) {
          const input = inputOf(id);
          lane.submit(sender.value, input);
          input.details.text = "changed";
        }
        await sim.run(5000);
      }
      checkEach(lanes, (lane) => {
        for (const id of Object.keys(senders)) {
          lane.assertRanOnce(id);
          assert.deepEqual(lane.work(id).starts, [inputOf(id)]);
        }
      });
    },
  },
  {
    title: "cancel",
    sentence: "Work that was cancelled does not start.",
    exempt: { topic: noDeadline },
    async check(sim, kinds) {
      const lanes = lanesOf(kinds);
      const world = await World.start(sim, lanes);
      world.submit(lanes, "wanted");
      await sim.run(10_000);
      const called = lanes.filter((it) => it.kind.name !== "cron job");
      world.submit(called, "aborted", { signal: AbortSignal.abort() });
      await sim.run(5000);
      for (const { adapter } of lanes) {
        await adapter.submitAndCancel?.(world.caller.value, inputOf("cancelled"));
      }
      await sim.run(15_000);
      checkEach(lanes, (lane) => {
        lane.assertRanOnce("wanted");
        assertNotStarted(lane, "aborted");
        assertNotStarted(lane, "cancelled");
      });
    },
  },
  {
    title: "expiry",
    sentence: "Work that expires during a partition does not start when it heals.",
    exempt: {
      topic: noDeadline,
      transfer: "It has no deadline, and waits 30 s for progress.",
      "cron job": "It has no caller.",
    },
    async check(sim, kinds) {
      const lanes = lanesOf(kinds);
      const world = await World.start(sim, lanes);
      // The link outlives the shorter partition, and still holds what was written to it.
      for (const cutMs of [8000, 25_000]) {
        world.submit(lanes, `before ${cutMs}`);
        await sim.run(5000);
        sim.partition(["caller"], ["server"]);
        world.submit(lanes, `expired in ${cutMs}`, { timeout: "2s" });
        await sim.run(cutMs);
        sim.heal();
        await sim.run(30_000);
      }
      checkEach(lanes, (lane) => {
        for (const cutMs of [8000, 25_000]) {
          lane.assertRanOnce(`before ${cutMs}`);
          assertNotStarted(lane, `expired in ${cutMs}`);
        }
      });
    },
  },
  ...Object.entries({
    throw: () => Promise.reject(new Error("the handler broke")),
    hang: () => new Promise(() => {}),
  }).map(([title, misbehave]): WorkPromise => ({
    title,
    sentence: `A handler that ${title}s holds up no unrelated work, and is reported.`,
    exempt: { "table operation": "It has no handler." },
    async check(sim, kinds) {
      const lanes = lanesOf(kinds);
      const others = lanesOf(kinds, "other");
      const world = await World.start(sim, [...lanes, ...others]);
      for (const lane of lanes) lane.behave = misbehave;
      world.submit(lanes, "bad");
      await world.untilStarted(lanes, "bad");
      for (const lane of others) {
        const sender = lane.kind.isOrdered ? world.server : world.caller;
        lane.submit(sender.value, inputOf("unrelated"));
      }
      await sim.run(10_000);
      checkEach(others, (lane) => lane.assertRanOnce("unrelated"));

      await sim.run(90_000);
      const logged = sim.logs.filter(({ level }) => level === "warn" || level === "error");
      const reports = JSON.stringify([logged, world.server.value.health().reasons]);
      checkEach(lanes, (lane) => {
        const isReported = lane.work("bad").outcome === "failed" || reports.includes(lane.name);
        assert.ok(isReported, "neither its caller, the log nor health reports it");
      });
    },
  })),
  {
    title: "kill",
    sentence:
      "A handler that kills its process does so at most four times, and other work goes on.",
    exempt: { "table operation": "It has no handler." },
    async check(sim, kinds) {
      const lanes = lanesOf(kinds);
      const others = lanesOf(kinds, "other");
      const world = await World.start(sim, [...lanes, ...others]);
      const { server } = world;
      // One at a time, so that each crash has one cause.
      for (const lane of lanes) {
        lane.behave = (id) => {
          if (id !== "poison" || lane.work(id).starts.length > maxKills) return;
          return sleep(500).then(() => {
            server.crash();
            sim.scheduler.after(1000, () => void server.start());
            return new Promise(() => {});
          });
        };
        world.submit([lane], "poison", { timeout: "2m" });
        const { starts } = lane.work("poison");
        let seen: number;
        do {
          seen = starts.length;
          await sim.run(30_000);
        } while (seen < starts.length);
      }
      world.submit([...lanes, ...others], "afterwards");
      await sim.run(10_000);
      checkEach(others, (lane) => lane.assertRanOnce("afterwards"));
      checkEach(lanes, (lane) => {
        const kills = lane.work("poison").starts.length;
        assert.ok(kills >= 1 && kills <= maxKills, `it killed its process ${kills} times`);
        // A feed keeps the order of its shard, which stays parked at the change.
        if (lane.kind.name !== "feed consumer") lane.assertRanOnce("afterwards");
      });
    },
  },
  {
    title: "slow link",
    sentence: "A slow, healthy link neither fails nor repeats it.",
    exempt: { "cron job": "It has no caller." },
    async check(sim, kinds) {
      const lanes = lanesOf(kinds);
      const { caller } = await World.start(sim, lanes);
      const delay = { kind: "exponential", minMs: 300, meanMs: 50 } as const;
      sim.link("caller", "server", { bytesPerSecond: 20_000, delay });
      // Together they occupy the link for 45 s, which is longer than every timeout of the runtime.
      for (const lane of lanes) {
        lane.submit(caller.value, inputOf("large", "x".repeat(lane.kind.maxBytes ?? 60_000)), {
          timeout: "5m",
        });
      }
      await sim.run(120_000);
      checkEach(lanes, (lane) => lane.assertRanOnce("large"));
    },
  },
  {
    title: "crash",
    sentence: "A crash of either end repeats or loses it only as its guarantee says.",
    exempt: {},
    async check(sim, kinds) {
      const lanes = lanesOf(kinds);
      const world = await World.start(sim, lanes);
      for (const victim of [world.caller, world.server]) {
        const release = hold(lanes);
        world.submit(lanes, victim.name);
        await world.untilStarted(lanes, victim.name);
        victim.crash();
        await sim.run(1000);
        release();
        await victim.start();
        await sim.run(45_000);
      }
      world.submit(lanes, "afterwards");
      await sim.run(10_000);
      checkEach(lanes, (lane) => {
        const { guarantee, isStored, name } = lane.kind;
        assert.equal(lane.work("caller").starts.length, 1, "the caller's crash repeated it");
        if (isStored) assert.equal(lane.work("caller").returns, 1, "the caller's crash lost it");
        const { starts, outcome, error } = lane.work("server");
        // A table's record was committed before the crash, so its retry changes nothing.
        const isRepeated = guarantee === "at least once" && name !== "table operation";
        assert.equal(starts.length, isRepeated ? 2 : 1, `it started ${starts.length} times`);
        assert.notEqual(outcome, "pending", "its caller still waits");
        if (guarantee === "at least once") assert.equal(outcome, "accepted", error?.message);
        lane.assertRanOnce("afterwards");
      });
    },
  },
  {
    title: "key",
    sentence:
      "A retry with the same idempotency key or id runs once, also from a restarted caller.",
    exempt: {
      ...exemptAll(["stream", ...messages, "topic", "transfer"], "It takes no key."),
      "cron job": "It has no caller.",
    },
    async check(sim, kinds) {
      const lanes = lanesOf(kinds);
      const world = await World.start(sim, lanes);
      const options = { timeout: "1m", idempotencyKey: "order-7" };
      world.submit(lanes, "order", options);
      await sim.run(5000);
      world.caller.crash();
      await world.caller.start();
      await sim.run(5000);
      world.submit(lanes, "order", options);
      await sim.run(10_000);
      checkEach(lanes, (lane) => lane.assertRanOnce("order"));
    },
  },
  {
    title: "new field",
    sentence: "A field that only the caller's version has is not lost.",
    exempt: {
      ...exemptAll([...messages, "topic"], "It has no version, so the receiver's schema decides."),
      "cron job": "It has no input.",
    },
    async check(sim, kinds) {
      const older = lanesOf(kinds);
      const newer = lanesOf(kinds, "main", 2);
      const world = await World.start(sim, older);
      for (const lane of newer) lane.submit(world.caller.value, { ...inputOf("x"), added: "new" });
      await sim.run(10_000);
      world.served = newer;
      await world.server.stop();
      await world.server.start();
      await sim.run(70_000);
      checkEach(newer, (lane) => {
        const { starts, outcome } = lane.work("x");
        const all = [...older[newer.indexOf(lane)].work("x").starts, ...starts];
        assert.ok(all.every((it) => it.added === "new"), "a handler ran without the field");
        assert.ok(all.length > 0 || outcome === "failed", `it is ${outcome}, but never ran`);
      });
    },
  },
  {
    title: "new name",
    sentence:
      "Work under a name that the server does not know yet delays other work by at most 5 s.",
    exempt: { "cron job": "It has no caller." },
    async check(sim, kinds) {
      const lanes = lanesOf(kinds);
      const world = await World.start(sim, lanes);
      world.submit(lanesOf(kinds, "unknown"), "new");
      world.submit(lanes, "old");
      await sim.run(6000);
      checkEach(lanes, (lane) => lane.assertRanOnce("old"));
    },
  },
  ...Object.entries({
    stop: ({ server }: World) => server.stop().then(() => server.start()),
    reload: ({ server }: World) => restartPlugins(server.value),
  }).map(([title, interrupt]): WorkPromise => ({
    title,
    sentence: `A graceful ${title} of the server fails no work that is running.`,
    exempt: {},
    async check(sim, kinds) {
      const lanes = lanesOf(kinds);
      const world = await World.start(sim, lanes);
      const release = hold(lanes);
      world.submit(lanes, "running");
      await world.untilStarted(lanes, "running");
      sim.scheduler.after(1000, release);
      await sim.track(title, interrupt(world));
      await sim.run(30_000);
      world.submit(lanes, "afterwards");
      await sim.run(10_000);
      checkEach(lanes, (lane) => {
        const { outcome, error, returns, starts } = lane.work("running");
        assert.equal(outcome, "accepted", `it is ${outcome}: ${error?.message}`);
        assert.ok(returns > 0, "its handler did not finish");
        if (lane.kind.guarantee === "at most once") assert.equal(starts.length, 1);
        lane.assertRanOnce("afterwards");
      });
    },
  })),
  {
    title: "permission",
    sentence: "Once its caller's permission is withdrawn, no work starts and no stream goes on.",
    exempt: { "cron job": "It has no caller." },
    async check(sim, kinds) {
      const lanes = lanesOf(kinds);
      const world = await World.start(sim, lanes);
      world.submit(lanes, "allowed");
      await sim.run(5000);
      const streams = lanes.filter((it) => it.kind.name === "stream");
      const release = hold(streams);
      world.submit(streams, "open");
      await world.untilStarted(streams, "open");
      const policy = { allow: [{ nodes: ["caller"], only: true }] };
      await sim.track("reload", world.server.value.reconfigure({ plugins: { policy } }));
      await sim.run(1000);
      release();
      world.submit(lanes, "denied");
      await sim.run(70_000);
      checkEach(streams, (lane) => assert.equal(lane.work("open").outcome, "failed"));
      checkEach(lanes, (lane) => {
        lane.assertRanOnce("allowed");
        assertNotStarted(lane, "denied");
      });
    },
  },
];
