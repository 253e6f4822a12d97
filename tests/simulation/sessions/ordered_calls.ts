// Pipelined calls to async handlers, checked for order and outcome while their owner fails.
import assert from "node:assert/strict";
import { defineSession } from "../../../mod.ts";
import { type list, listParts, patient, type SessionWorld } from "./fixture.ts";

/** The fixture's type, whose `slowPush` declares no outside effects. */
export const pipelinedList = defineSession("list", {
  ...listParts,
  methods: {
    ...listParts.methods,
    slowPush: { ...listParts.methods.slowPush, outsideEffects: false },
  },
}) as typeof list;

/** Returns the numbers from 1 to `length`. */
export function range(length: number): number[] {
  return Array.from({ length }, (_, at) => at + 1);
}

/** Makes a round trip from the caller to any host take 20 ms. */
export function slowDownCaller({ sim, hosts }: SessionWorld): void {
  for (const { name } of hosts) sim.link("user", name, { delay: { kind: "constant", ms: 10 } });
}

/** Calls one key from 40 loops through each kind of fault. Each call checks what it has seen. */
export async function checkOrderThroughFaults(world: SessionWorld): Promise<void> {
  const { sim } = world;
  const pushed: number[] = [];
  const call = async (): Promise<void> => {
    const session = world.session("k");
    const kind = sim.random.float();
    const ms = sim.random.float();
    if (kind < 0.1) {
      const refused = session.slowPush({ item: -1, ms }, patient);
      return await assert.rejects(refused, { errorName: "refused" });
    }
    const item = pushed.push(pushed.length + 1);
    const length = kind < 0.3
      ? session.push(item, patient)
      : session.slowPush({ item, ms }, patient);
    assert.equal(await length, item);
  };
  for (const fault of ["lose answers", "lose changes", "reset", "pause", "stop"] as const) {
    let isOver = false;
    const callers = Promise.all(
      range(40).map(async () => {
        while (!isOver) await call();
      }),
    );
    callers.catch(() => {});
    await sim.run(200 + sim.random.float() * 200);
    const owner = world.ownerOf("k");
    if (fault === "lose answers" || fault === "lose changes") {
      const others = world.hosts.filter((it) => it !== owner).map((it) => it.name);
      sim.partitionOneWay([owner.name], fault === "lose answers" ? ["user"] : others);
      await sim.run(50);
      owner.crash({ connections: sim.random.pick(["silent", "reset"]) });
      sim.heal();
    } else if (fault === "reset") sim.reset("user", owner.name);
    else if (fault === "pause") owner.pause(6000);
    const stopping = fault === "stop" ? owner.stop() : undefined;
    await sim.run(100);
    isOver = true;
    await Promise.all([callers, stopping]);
    if (owner.state !== "running" && fault !== "pause") await owner.start();
    await sim.run(15_000);
  }
  assert.deepEqual(await world.session("k").read(undefined, patient), pushed);
}
