/**
 * Presence on ten whole nodes in virtual time, while visitors come and go.
 *
 *     deno run -A --v8-flags=--expose-gc bench/presence.ts [--json]
 *
 * Every node watches every room. Simulated nodes have no keys, so bytes exclude signatures and
 * certificates. The simulator's trace is filled first, so that it does not count as their memory.
 */
import { z } from "zod";
import type { Node } from "../mod.ts";
import { peers, spores } from "../plugin.ts";
import { simulate, simulatedNode, type Simulation } from "../simulation.ts";
import { memory, requireCollectFlag } from "./lib/memory.ts";
import { addRows } from "./lib/progress.ts";
import type { Cell, Report, Row } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";

const nodeCount = 10;
const roomCount = 50;
const changesPerSecond = 200;
const roundSeconds = 10;
const rounds = 6;
/** With this many lines, the buffers of simulator/trace.ts have their final size. */
const traceLines = 2 ** 23 + 1;
const status = z.string();

/** Measures presence with few and with many entries. */
export async function benchPresence(): Promise<Report> {
  const rows: Row[] = [];
  for (const entries of [5000, 50_000]) {
    const options = { seed: 1, runs: 1, stopNodes: false, maxEvents: 1e8 } as const;
    addRows(rows, (await simulate(options, (sim) => measure(sim, entries))).value);
  }
  return {
    bench: "presence",
    what: `simulated, ${nodeCount} nodes, ${changesPerSecond} changes a second; ` +
      `spores and memory after each ${roundSeconds} s`,
    columns: [
      { key: "entries", title: "entries" },
      { key: "slowest", title: "slowest change at all nodes, ms" },
      { key: "bytes", title: "bytes per change and node" },
      { key: "spores", title: "spores" },
      { key: "held", title: "MB, all nodes" },
    ],
    rows,
  };
}

/** Tracks visitors, and times each change until the last watch shows it. */
class Visitors {
  readonly pending = new Map<string, { readonly sinceMs: number; unaware: number }>();
  slowestMs = 0;
  readonly #present: { key: string; entry: Disposable }[] = [];
  #count = 0;

  constructor(readonly sim: Simulation, readonly nodes: readonly Node[]) {}

  async watch(node: Node, room: number): Promise<void> {
    for await (const { joined, left } of node.presence(`room:${room}`, status).watch()) {
      for (const { key } of joined) this.#seen(`+${key}`);
      for (const { key } of left) this.#seen(`-${key}`);
    }
  }

  async arrive(): Promise<void> {
    const { random } = this.sim;
    const key = `visitor-${this.#count++}`;
    const room = random.pick(this.nodes).presence(`room:${random.below(roomCount)}`, status);
    this.#expect(`+${key}`);
    this.#present.push({ key, entry: await room.track(key, "online") });
  }

  /** The newest visitors stay, because a watch may skip a very short visit. */
  depart(): void {
    const at = this.sim.random.below(this.#present.length - changesPerSecond);
    const [{ key, entry }] = this.#present.splice(at, 1);
    this.#expect(`-${key}`);
    entry[Symbol.dispose]();
  }

  #expect(change: string): void {
    this.pending.set(change, { sinceMs: this.sim.now, unaware: nodeCount });
  }

  #seen(change: string): void {
    const pending = this.pending.get(change)!;
    this.slowestMs = Math.max(this.slowestMs, this.sim.now - pending.sinceMs);
    pending.unaware--;
    if (pending.unaware === 0) this.pending.delete(change);
  }
}

async function measure(sim: Simulation, entries: number): Promise<Record<string, Cell>> {
  for (let line = 0; line < traceLines; line++) sim.note("");
  const heldBefore = memory().held;
  const start = simulatedNode({
    plugins: { static: { seeds: ["n0:7000", "n1:7000", "n2:7000"] } },
  });
  const nodes: Node[] = [];
  for (let at = 0; at < nodeCount; at++) nodes.push((await sim.node(`n${at}`, start)).value);
  await sim.run(5000);
  const visitors = new Visitors(sim, nodes);
  const settle = () => sim.until(() => visitors.pending.size === 0);
  for (const node of nodes) {
    for (let room = 0; room < roomCount; room++) void visitors.watch(node, room);
  }
  for (let at = 0; at < entries; at++) await visitors.arrive();
  await settle();
  await sim.run(10_000);

  visitors.slowestMs = 0;
  const sentBefore = bytesSent(nodes);
  const sizes = [];
  const held = [];
  for (let round = 0; round < rounds; round++) {
    for (let at = 0; at < roundSeconds * changesPerSecond; at++) {
      if (at % 2 === 0) visitors.depart();
      else await visitors.arrive();
      await sim.run(1000 / changesPerSecond);
    }
    sizes.push(nodes[0].get(spores).table.tier("latent").size);
    held.push(((memory().held - heldBefore) / 1e6).toFixed(1));
  }
  await settle();
  const changes = rounds * roundSeconds * changesPerSecond;
  return {
    entries,
    slowest: visitors.slowestMs,
    bytes: (bytesSent(nodes) - sentBefore) / changes / nodeCount,
    spores: sizes.join(" "),
    held: held.join(" "),
  };
}

function bytesSent(nodes: readonly Node[]): number {
  const links = nodes.flatMap((it) => it.get(peers).list()).flatMap((it) => it.links);
  return links.reduce((sum, it) => sum + it.bytesSent, 0);
}

if (import.meta.main) {
  requireCollectFlag();
  await runBenches([benchPresence], { takesMinutes: 2 });
}
