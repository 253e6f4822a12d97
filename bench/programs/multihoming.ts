/** A node as a process, for the multi-homing benchmark: it serves calls, or makes them. */
import { z } from "zod";
import { coordination } from "../../core/contracts/coordination.ts";
import { membership } from "../../core/contracts/membership.ts";
import { peers, routeChanged } from "../../core/contracts/peers.ts";
import { capability, definePlugin } from "../../core/kernel/plugin.ts";
import { createNode, defineService, type NodeOptions } from "../../mod.ts";
import { cpuUs } from "../lib/cpu.ts";
import { delay } from "../lib/delay.ts";
import { load, type LoadOptions } from "../lib/load.ts";
import { programArgument, serveCommands } from "../lib/program.ts";
import { steady, type SteadyOptions } from "../lib/open_loop_load.ts";

/** What the program is started with. */
export interface Role {
  readonly node: NodeOptions["node"];
  readonly plugins: NodeOptions["plugins"];
  readonly serves: boolean;
}

/** What became of a mix of calls and a stream. */
export interface Mixed {
  readonly made: number;
  readonly failed: number;
  readonly p99Ms: number;
  /** The longest call, less the time of its handler, or the longest gap in the stream. */
  readonly longestMs: number;
  /** Stream items that were missing, repeated or out of order, or 1 if the stream failed. */
  readonly streamErrors: number;
}

const work = defineService("work", {
  version: 1,
  methods: {
    echo: { input: z.int(), output: z.int(), idempotent: true },
    slow: { input: z.int(), output: z.int() },
    count: { input: z.void(), stream: z.int() },
  },
});
const slowMs = 200;

if (import.meta.main) {
  const { serves, ...options } = programArgument<Role>();
  const causes: string[] = [];
  const watcher = definePlugin({
    name: "watcher",
    summary: "Records route changes.",
    provides: capability<void>("route_watcher"),
    needs: {},
    config: z.strictObject({}),
    setup: ({ host, own }) => void own(host.on(routeChanged, (it) => void causes.push(it.cause))),
  });
  const plugins = { ...options.plugins, watcher: { use: watcher } };
  await using node = await createNode({ config: false, ...options, plugins });
  const runs = new Set<number>();
  let [repeated, dead, calls] = [0, 0, 0];
  if (serves) {
    node.serve(work, {
      echo: (it) => it,
      async slow(it) {
        if (runs.has(it)) repeated++;
        runs.add(it);
        await delay(slowMs);
        return it;
      },
      async *count(_, { signal }) {
        for (let at = 0; !signal.aborted; at++) yield await delay(5).then(() => at);
      },
    });
  }
  if (options.plugins?.swim !== false) {
    node.get(membership).onMember(({ type }) => void (type === "failed" && dead++));
  }
  const { echo, slow, count } = node.client(work);

  const mixed = async (steadily: SteadyOptions): Promise<Mixed> => {
    const tookMs: number[] = [];
    let [streamErrors, gapMs, over] = [0, 0, false];
    const streaming = (async () => {
      let [expected, atMs] = [0, performance.now()];
      for await (const item of count()) {
        if (item !== expected++) streamErrors++;
        gapMs = Math.max(gapMs, performance.now() - atMs);
        atMs = performance.now();
        if (over) break;
      }
    })().catch(() => streamErrors++);
    const { made, failed } = await steady(async () => {
      const [isSlow, startMs] = [++calls % 10 === 0, performance.now()];
      await (isSlow ? slow(calls) : echo(calls));
      tookMs.push(performance.now() - startMs - (isSlow ? slowMs : 0));
    }, steadily);
    over = true;
    await streaming;
    tookMs.sort((a, b) => a - b);
    const p99Ms = tookMs[Math.floor(0.99 * tookMs.length)] ?? 0;
    return { made, failed, p99Ms, longestMs: Math.max(gapMs, tookMs.at(-1) ?? 0), streamErrors };
  };

  /** Calls one at a time, as loss hurts those most. */
  const serial = async (ms: number): Promise<number> => {
    const tookMs: number[] = [];
    for (const endMs = performance.now() + ms; performance.now() < endMs; await delay(1)) {
      const startMs = performance.now();
      await echo(0);
      tookMs.push(performance.now() - startMs);
    }
    return tookMs.sort((a, b) => a - b)[Math.floor(0.99 * tookMs.length)]!;
  };

  await serveCommands("", {
    cpu: cpuUs,
    echo: () => echo(0),
    mixed: (it) => mixed(it as SteadyOptions),
    serial: (ms) => serial(ms as number),
    load: (it) => load({ echo: (done) => void echo(0).then(done) }, it as LoadOptions),
    paths: (id) => node.get(peers).get(id as string)?.paths ?? [],
    causes: () => causes,
    raft: () => node.get(coordination).status(),
    counts: () => ({ repeated, dead, routeChanges: node.metrics().health.route_optimizations }),
  });
}
