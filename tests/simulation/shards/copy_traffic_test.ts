// Copies share a slow link with commits.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, transport: { authentication: "fiat" } } as const;
const types = [1, 2, 3].map((number) =>
  defineSession(`files${number}`, {
    version: 1,
    shards: 8,
    state: z.object({ bytes: z.instanceof(Uint8Array) }),
    methods: { write: { input: z.int(), output: z.void() } },
  })
);
const plugins = {
  "raft": true,
  "static": { seeds: ["a:7000", "b:7000"] },
  "replication-log": { replaceAfter: "10m" },
};

for (const source of ["snapshots", "the log"]) {
  scenario(`calls stay quick while a host catches up from ${source}`, once, async (sim) => {
    const start = (name: string) =>
      sim.node(name, async (host, context) => {
        const node = await simulatedNode({ plugins })(host, context);
        for (const type of types) {
          node.host(type, {
            create: () => ({ bytes: new Uint8Array() }),
            write(size, { state }) {
              state.bytes = crypto.getRandomValues(new Uint8Array(size));
            },
          });
        }
        return node;
      });
    const { value: a } = await start("a");
    await start("b");
    const stopped = source === "the log" ? await start("c") : undefined;
    await sim.run(8000);
    await stopped?.stop();
    for (let at = 0; at < 100; at++) {
      await Promise.all(types.map((it) => a.session(it, `file-${at}`).write(60_000)));
    }
    sim.network.setDefault({ bytesPerSecond: 600_000 });
    await stopped?.start();
    const c = stopped ?? await start("c");

    const calls: Promise<number>[] = [];
    const startMs = sim.now;
    while (c.value.health().waitingFor !== undefined) {
      const sinceMs = sim.now;
      assert.ok(sinceMs - startMs < 40_000, "the copies do not use the link");
      const session = a.session(types[calls.length % 3], `note-${calls.length}`);
      calls.push(session.write(10).then(() => sim.now - sinceMs, () => Infinity));
      await sim.run(200);
    }
    const slowestMs = Math.max(...await Promise.all(calls));
    assert.ok(calls.length > 20 && slowestMs < 2500, `a call took ${slowestMs} ms`);
  });
}
