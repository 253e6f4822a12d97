// The check of fields, between this code and the previous release.
import assert from "node:assert/strict";
import { z } from "zod";
import * as mini from "zod/mini";
import * as current from "../../mod.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const plain = z.object({ text: z.string() });
const dated = plain.extend({ at: z.date() });
const small = mini.object({ text: mini.string(), at: mini.date() });
const methods = {
  plain: { input: plain, output: plain },
  dated: { input: dated, output: dated },
  small: { input: small, output: small },
};
const handlers = { plain: (it) => it, dated: (it) => it, small: (it) => it };

Deno.test("calls with fields pass between releases, unless one would be lost", async () => {
  await using release = await Runtime.of(previousRelease);
  const older = {
    ...await import(`file://${release.path}mod.ts`),
    ...await import(`file://${release.path}simulation.ts`),
  };
  const code = { a: older, b: { ...current, simulatedNode } };
  const plugins = { static: { seeds: ["a:7000", "b:7000"] }, raft: true };
  const parts = { version: 1, methods };
  const service = (on, name) => code[on].defineService(`service-${name}`, parts);
  const type = (on, name) =>
    code[on].defineSession(`type-${name}`, { ...parts, shards: 1, state: z.int() });
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const nodes = {};
    for (const name of "ab") {
      nodes[name] = (await sim.node(name, code[name].simulatedNode({ plugins }))).value;
      nodes[name].serve(service(name, name), handlers);
      nodes[name].host(type(name, name), { create: () => 0, ...handlers });
    }
    await sim.run(15_000);
    const value = { text: "x", at: new Date(0) };
    for (const [from, to] of ["ab", "ba"]) {
      const node = nodes[from];
      for (const client of [node.client(service(from, to)), node.session(type(from, to), "k")]) {
        assert.deepEqual(await client.dated(value), value);
        assert.deepEqual(await client.small(value), value);
        assert.deepEqual(await client.plain(value), { text: "x" });
      }
    }
    // Each release finds the other's description of a date equal, so an older host answers.
    for (const [from, to] of ["ab", "ba"]) {
      const next = { ...parts, version: 2, shards: 1, state: z.int() };
      const session = nodes[from].session(code[from].defineSession(`type-${to}`, next), "k");
      assert.deepEqual(await session.dated(value), value);
    }
    const wider = current.defineService("service-a", {
      ...parts,
      methods: { plain: methods.dated },
    });
    await assert.rejects(nodes.b.client(wider).plain(value), /lacks the input field "at"/);
  });
});
