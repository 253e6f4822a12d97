// What a message carries: the value at the time of the call, and typed replies from several nodes.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineMessage, type Node } from "../../../mod.ts";
import { peers } from "../../../core/mod.ts";
import { simulate, simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const page = z.object({ page: z.int() });
const print = defineMessage("custom.print", page, z.void());
const slowPrint = defineMessage("custom.print", page.refine(() => Promise.resolve(true)), z.void());

async function startNodes(sim: Simulation, ...ids: string[]): Promise<Node[]> {
  const start = simulatedNode({ plugins: { static: { seeds: ids.map((id) => `${id}:7000`) } } });
  const nodes: Node[] = [];
  for (const id of ids) nodes.push((await sim.node(id, start)).value);
  await sim.until(() => nodes[0].get(peers).list().length === ids.length - 1);
  return nodes;
}

/** Returns each way to send a value, by name. The casts let them take a name and bytes too. */
function senders(node: Node, message: unknown): Record<string, (it: unknown) => Promise<unknown>> {
  const name = message as string;
  const ways: Record<string, (value: Uint8Array) => Promise<unknown>> = {
    request: (it) => node.request("b", name, it),
    "request to itself": (it) => node.request("a", name, it),
    broadcast: (it) => node.broadcast(name, it),
    scatter: async (it) => {
      const replies = node.scatter(name, it);
      await Promise.resolve();
      await Array.fromAsync(replies);
    },
    quorum: (it) => node.quorum(name, it, { nodes: ["b"], need: 1 }),
  };
  for (const reliability of ["best-effort", "high", "guaranteed"] as const) {
    for (const to of ["a", "b"]) {
      ways[`${reliability} to ${to}`] = (it) => node.send(to, name, it, { reliability });
    }
  }
  return ways as ReturnType<typeof senders>;
}

scenario("a message carries the value that it had at the call", once, async (sim) => {
  const nodes = await startNodes(sim, "a", "b");
  const pages: number[] = [];
  for (const node of nodes) {
    node.handle(print, (it) => void pages.push(it.page));
    node.handle("custom.raw", ([first]) => void pages.push(first));
  }
  for (const message of [print, slowPrint, "custom.raw"]) {
    for (const [way, send] of Object.entries(senders(nodes[0], message))) {
      const borrowsBytes = way.startsWith("high") || way === "broadcast";
      if (message === "custom.raw" && borrowsBytes) continue;
      const job = { page: 0 };
      const bytes = new Uint8Array(1);
      await Promise.all([1, 2, 3].map((number) => {
        job.page = number;
        bytes[0] = number;
        return send(message === "custom.raw" ? bytes : job);
      }));
      await sim.until(() => pages.length === 3);
      assert.deepEqual(pages.splice(0).sort(), [1, 2, 3], way);
    }
  }
});

scenario("scatter and quorum take a definition, and check each reply", once, async (sim) => {
  const [a, b, c, d] = await startNodes(sim, "a", "b", "c", "d");
  const save = defineMessage("custom.save", z.int(), z.int());
  const saved: string[] = [];
  for (const [node, delayMs] of [[b, 100], [c, 200]] as const) {
    node.handle(save, async (number, { signal }) => {
      await new Promise((resolve) => setTimeout(resolve, delayMs));
      if (!signal.aborted) saved.push(node.id);
      return number + 1;
    });
  }
  d.handle(defineMessage(save.name, z.int(), z.string()), () => "no number");

  const nodes = ["b", "c", "d"];
  const replies = await a.quorum(save, 1, { nodes, need: 1 });
  assert.deepEqual(replies, [{ node: "b", ok: true, value: 2 }]);
  await sim.run(1000);
  assert.deepEqual(saved, ["b", "c"], "the slower node finishes");
  await assert.rejects(a.quorum(save, 1, { nodes, need: 3 }), { code: "no_quorum" });

  const all = await Array.fromAsync(a.scatter(save, 2));
  assert.deepEqual(
    all.map((it) => [it.node, it.ok ? it.value : it.error.code]),
    [["d", "internal"], ["b", 3], ["c", 3]],
  );
  await assert.rejects(Array.fromAsync(a.scatter(save, 0.5)), { code: "invalid_argument" });
  await assert.rejects(a.quorum(save, 0.5, { nodes, need: 1 }), { code: "invalid_argument" });
});

Deno.test("a typed guaranteed message that fails unawaited is an unhandled rejection", async () => {
  const run = simulate({ seed: 1, runs: 1 }, async (sim) => {
    const start = simulatedNode({ node: { type: "rhizomorph", ephemeral: true } });
    const { value: node } = await sim.node("a", start);
    void node.send("absent", print, { page: 1 }, { reliability: "guaranteed", ttl: "1s" });
    await sim.run(5000);
  });
  await assert.rejects(run, /unhandled promise rejection/);
});
