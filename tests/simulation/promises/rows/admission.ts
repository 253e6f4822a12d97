/** The promises about whether work starts, and with which input. */
import assert from "node:assert/strict";
import type { Simulation } from "../../../../simulation.ts";
import type { SubmitOptions } from "../kinds/adapter.ts";
import { checkEach, type Lane, lanesOf } from "../lane.ts";
import { World } from "../world.ts";
import {
  covers,
  type Exception,
  losesRegion,
  messages,
  noCaller,
  noInput,
  type WorkPromise,
} from "./promise.ts";

const noSignal: Exception = { kinds: ["topic"], reason: "It has no deadline and no signal." };

/** Submits work while the caller is cut off, and then heals the partition. */
async function submitInPartition(
  world: World,
  lanes: readonly Lane[],
  id: string,
  { cutMs, ...options }: SubmitOptions & { cutMs: number },
): Promise<void> {
  const { sim } = world;
  sim.partition(["caller"], ["server"]);
  world.submit(lanes, id, options);
  await sim.run(cutMs);
  sim.heal();
  await sim.run(30_000);
}

function abortedAfter(sim: Simulation, delayMs: number): AbortSignal {
  const controller = new AbortController();
  sim.scheduler.after(delayMs, () => controller.abort());
  return controller.signal;
}

export const input: WorkPromise = {
  title: "input",
  sentence: "The handler gets the input as it was at the call.",
  exceptions: [noInput],
  async check(sim, kinds) {
    const lanes = lanesOf(kinds);
    const { caller, server } = await World.start(sim, lanes);
    // The first call takes another path than later ones, and so does a call to the own node.
    const senders = { first: caller, second: caller, local: server, "second local": server };
    for (const [id, sender] of Object.entries(senders)) {
      for (const lane of lanes) {
        const input = lane.inputOf(id);
        lane.submit(sender.value, input);
        input.details.text = "changed";
      }
      await sim.run(5000);
    }
    checkEach(lanes, (lane) => {
      for (const id of Object.keys(senders)) {
        lane.assertRanOnce(id);
        assert.equal(lane.work(id).starts[0].details.text, "original", `"${id}" has changed`);
      }
    });
  },
};

const sent: Exception = {
  kinds: messages,
  reason:
    "A `signal` cannot recall a message that is sent or stored, even if `send` then rejects. " +
    "Give it a `ttl`.",
  isChecked: true,
};

export const cancel: WorkPromise = {
  title: "cancel",
  sentence: "Work that was cancelled does not start, even if a partition has held it up.",
  exceptions: [noSignal, sent],
  async check(sim, kinds) {
    const lanes = lanesOf(kinds);
    const world = await World.start(sim, lanes);
    await world.assertWorks(lanes, "wanted");
    const called = lanes.filter((it) => !covers(noCaller, it));
    world.submit(called, "aborted at once", { signal: AbortSignal.abort() });
    const recalled = called.filter((it) => !covers(sent, it));
    const options = { cutMs: 8000, timeout: "1m", signal: abortedAfter(sim, 1000) };
    await submitInPartition(world, recalled, "aborted on its way", options);
    for (const lane of lanes) {
      await lane.adapter.submitAndCancel?.(world.caller.value, lane.inputOf("cancelled"));
    }
    await sim.run(15_000);
    checkEach(lanes, (lane) => {
      lane.assertStarts("aborted at once", 0);
      lane.assertStarts("aborted on its way", 0);
      lane.assertStarts("cancelled", 0);
    });
  },
};

export const expiry: WorkPromise = {
  title: "expiry",
  sentence: "Work that expires during a partition does not start when it heals.",
  exceptions: [
    noSignal,
    {
      kinds: ["transfer"],
      reason: "It has no deadline, and fails after 30 s without progress. Pass a `signal`.",
    },
    noCaller,
  ],
  async check(sim, kinds) {
    const lanes = lanesOf(kinds);
    const world = await World.start(sim, lanes);
    // The link outlives the shorter partition, and still holds what was written to it.
    for (const cutMs of [8000, 25_000]) {
      await world.assertWorks(lanes, `before ${cutMs}`);
      await submitInPartition(world, lanes, `expired in ${cutMs}`, { cutMs, timeout: "2s" });
      checkEach(lanes, (lane) => lane.assertStarts(`expired in ${cutMs}`, 0));
    }
  },
};

const keyInMemory: Exception = {
  kinds: ["request"],
  reason: "Only the process that ran it remembers the key. Use a service to survive its crash.",
  isChecked: true,
};

export const key: WorkPromise = {
  title: "key",
  sentence: "A retry with the same idempotency key or id runs once, also after a crash.",
  exceptions: [
    keyInMemory,
    { kinds: ["stream", "upload", ...messages, "topic", "transfer"], reason: "It takes no key." },
    noCaller,
    losesRegion,
  ],
  async check(sim, kinds) {
    const lanes = lanesOf(kinds);
    const world = await World.start(sim, lanes);
    const submit = async (lanes: readonly Lane[]) => {
      world.submit(lanes, "order", { timeout: "1m", idempotencyKey: "order-7" });
      await sim.run(15_000);
      checkEach(lanes, (lane) => lane.assertRanOnce("order"));
    };
    await submit(lanes);
    world.caller.crash();
    await world.caller.start();
    await submit(lanes);
    world.server.crash();
    await world.server.start();
    const regions = lanes.filter((it) => covers(losesRegion, it));
    world.submit(regions, "order", { timeout: "1m", idempotencyKey: "order-7" });
    await submit(lanes.filter((it) => !covers(keyInMemory, it) && !regions.includes(it)));
    checkEach(regions, (lane) => lane.assertStarts("order", 1));
  },
};

export const permission: WorkPromise = {
  title: "permission",
  sentence: "Once its caller's permission is withdrawn, no work starts, and a stream or " +
    "transfer ends.",
  exceptions: [noCaller],
  async check(sim, kinds) {
    const lanes = lanesOf(kinds);
    const world = await World.start(sim, lanes);
    await world.assertWorks(lanes, "allowed");
    const lasting = lanes.filter(({ kind }) =>
      ["stream", "upload", "transfer"].includes(kind.name)
    );
    const release = await world.startHeld(lasting, "open");
    const policy = { allow: [{ nodes: ["caller"], only: true }] };
    await sim.track("reload", world.server.value.reconfigure({ plugins: { policy } }));
    await sim.run(1000);
    release();
    world.submit(lanes, "denied");
    await sim.run(70_000);
    checkEach(lanes, (lane) => {
      lane.assertStarts("denied", 0);
      if (!lasting.includes(lane)) return;
      lane.assertOutcome("open", "failed");
      assert.equal(lane.work("open").error.code, "permission_denied");
    });
  },
};
