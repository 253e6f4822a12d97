/**
 * From the removal of a node until its last message is handled anywhere.
 *
 *     deno run -A bench/removal.ts [--starts 10] [--json]
 *
 * All nodes are in this process, linked each to each over mutual TLS on loopback. The one that is to go
 * sends to every other, without a pause, also while it is being removed. "Told" is when the command
 * answers, which waits for the word of every node.
 */
import { createNode, type Node } from "../mod.ts";
import { testAuthority } from "../tests/harness/test_ca.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const sizes = [3, 10];
/** Whoever has been silent for so long, in ms, is heard no more. */
const silenceMs = 500;

/** Measures removals. */
export async function benchRemoval({ starts }: BenchOptions): Promise<Report> {
  const rows: { nodes: number; last: number; most: number; told: number }[] = [];
  for (const nodes of sizes) {
    const took: (readonly [number, number])[] = [];
    for (let at = 0; at < starts; at++) took.push(await removeOne(nodes));
    const last = took.map(([last]) => last);
    rows.push({
      nodes,
      last: median(last),
      most: Math.max(...last),
      told: median(took.map(([, told]) => told)),
    });
  }
  return {
    bench: "removal",
    what: `from a node's removal to its last message; medians of ${starts} removals`,
    columns: [
      { key: "nodes", title: "nodes" },
      { key: "last", title: "last message, ms" },
      { key: "most", title: "at most" },
      { key: "told", title: "told, ms" },
    ],
    rows,
  };
}

/** When its last message was handled, and when the command answered, in ms from the beginning. */
async function removeOne(size: number): Promise<readonly [number, number]> {
  const ids = Array.from({ length: size }, (_, at) => `n${at}`);
  await using authority = await testAuthority(ids);
  await using stack = new AsyncDisposableStack();
  const nodes: Node[] = [];
  let lastAt = 0;
  for (const id of ids) {
    const node = stack.use(
      await createNode({
        config: false,
        node: { id, stateDir: authority.stateDir, bindAddress: "127.0.0.1:0" },
        plugins: { swim: false, admin: false, "http-gateway": false },
        log: () => {},
      }),
    );
    node.handle("custom.bench", () => void (lastAt = performance.now()));
    if (nodes.length > 0) await node.cluster.join(nodes.map((it) => it.addresses[0]!));
    nodes.push(node);
  }
  const [first, ...others] = nodes as [Node, ...Node[]];
  const gone = others.pop()!;
  const message = new Uint8Array(100);
  let isSending = true;
  const sending = [first, ...others].map(async ({ self: { id } }) => {
    while (isSending) {
      // As fast as it can, and again and again once it may not.
      await gone.send(id, "custom.bench", message, { reliability: "best-effort" }).catch(() => {});
      await new Promise((resume) => setTimeout(resume, 1));
    }
  });
  await new Promise((resume) => setTimeout(resume, 200));
  const beganAt = performance.now();
  await first.cluster.remove(gone.self.id);
  const told = performance.now() - beganAt;
  while (performance.now() - lastAt < silenceMs) {
    await new Promise((resume) => setTimeout(resume, silenceMs / 10));
  }
  isSending = false;
  await gone.stop();
  await Promise.all(sending);
  return [Math.max(0, lastAt - beganAt), told];
}

if (import.meta.main) await runBenches([benchRemoval]);
