/**
 * Failover between two networks, the route optimiser, and the CPU cost of a second path.
 *
 *     deno run -A bench/multihoming.ts [--seconds 3] [--minutes 1] [--rounds 10] [--json]
 *
 * Real nodes with TLS run in network namespaces, which needs root and nftables. A cut lasts four
 * times `--seconds`. The relay is watched for flapping for `--minutes`, at most 10. Below 10, the
 * optimiser's intervals shrink in proportion, down to a tenth. The baseline of each table is the
 * same cluster with `peers.paths.enabled` set to false.
 */
import { lossMissing } from "../tests/harness/namespaces.ts";
import { cpuOf } from "./lib/cpu.ts";
import type { Round } from "./lib/load.ts";
import {
  callUntil,
  countsOf,
  cutUnderLoad,
  hasStandby,
  type Multihomed,
  startMultihomed,
  termOf,
} from "./lib/multihomed.ts";
import type { BenchOptions } from "./lib/options.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";

type Row = Report["rows"][number];
const three = ["server", "third", "client"];
const linksOnly = { swim: false, raft: false } as const;

async function report(
  what: string,
  titles: Readonly<Record<string, string>>,
  measure: () => Promise<Row[]>,
): Promise<Report> {
  const missing = lossMissing();
  const columns = Object.entries({ of: "of", ...titles }).map(([key, title]) => ({ key, title }));
  const rows = missing === undefined ? await measure() : [{ of: `skipped: ${missing}` }];
  return { bench: "multihoming", what, columns, rows };
}

/** Measures calls, a stream, gossip and Raft while one of two networks is cut. */
export function benchFailover({ seconds }: BenchOptions): Promise<Report> {
  const what = `one of two networks is cut silently for ${4 * seconds} s, under 1,000 calls a ` +
    "second and a stream (target: no failure, no delay above 500 ms)";
  return report(what, {
    cut: "cut",
    made: "calls",
    failed: "failed",
    streamErrors: "stream errors",
    repeated: "handlers run twice",
    longest: "longest delay ms",
    dead: "declared dead",
    elections: "elections",
  }, async () => {
    const rows: Row[] = [];
    for (const [enabled, oneWay] of [[true, false], [true, true], [false, false]]) {
      await using cluster = await startMultihomed(three, [0, 1], { peers: { paths: { enabled } } });
      const term = await termOf(cluster);
      await cluster.nodes.client!.ask("mixed", { perSecond: 1000, ms: 4000 });
      if (enabled) await callUntil(cluster, "a standby path", hasStandby);
      const load = { oneWay: oneWay!, perSecond: 1000, ms: 4000 * seconds };
      const { made, failed, streamErrors, longestMs } = await cutUnderLoad(cluster, load);
      const { repeated, dead } = await countsOf(cluster);
      await cluster.network.heal();
      addRows(rows, {
        of: enabled ? "multi-homing" : "paths disabled",
        cut: oneWay ? "one way" : "both ways",
        ...{ made, failed, streamErrors, repeated, dead },
        longest: Math.ceil(longestMs),
        elections: await termOf(cluster) - term,
      });
    }
    return rows;
  });
}

/** Measures calls over a direct path with 5% loss, beside a relay without loss. */
export function benchRelayRoute({ seconds, minutes }: BenchOptions): Promise<Report> {
  const watchMs = 60_000 * Math.min(10, minutes);
  const scale = Math.max(0.1, watchMs / 600_000);
  const intervals = {
    latencyInterval: 5000 * scale,
    bandwidthInterval: 10_000 * scale,
    lossInterval: 15_000 * scale,
    optimizeInterval: 60_000 * scale,
  };
  const what = "the direct path loses 5% of its packets and a relay loses none, one call in " +
    `flight; the optimiser runs every ${60 * scale} s (target: one route change, a lower p99)`;
  return report(what, {
    movedAfter: "on the relay after s",
    watched: "then watched for s",
    p99: "p99 ms",
    changes: "route changes",
  }, async () => {
    const rows: Row[] = [];
    for (const enabled of [false, true]) {
      const peers = { paths: { enabled, ...intervals } };
      await using cluster = await startMultihomed(three, [0], { ...linksOnly, relay: {}, peers });
      const { client } = cluster.nodes;
      await cluster.network.lose("client", "server", 5);
      const startMs = performance.now();
      if (enabled) {
        await callUntil(
          cluster,
          "the relay",
          (it) => it.some(({ via, links }) => via && links > 0),
        );
      }
      const movedAfter = enabled ? Math.round((performance.now() - startMs) / 1000) : undefined;
      const ms = enabled ? watchMs : 2000 * seconds;
      let p99 = 0;
      // In parts, because a program must answer within two minutes. The worst part counts.
      for (let leftMs = ms; leftMs > 0; leftMs -= 60_000) {
        p99 = Math.max(p99, await client!.ask<number>("serial", Math.min(60_000, leftMs)));
      }
      const changes = (await client!.ask<string[]>("causes")).join(", ") || "none";
      const of = enabled ? "route optimiser" : "paths disabled";
      addRows(rows, { of, movedAfter, watched: ms / 1000, p99: Number(p99.toFixed(1)), changes });
      await cluster.network.heal();
    }
    return rows;
  });
}

/** Measures the CPU time per call with and without a second path. */
export function benchPathCost({ seconds, rounds }: BenchOptions): Promise<Report> {
  const what = "CPU time of both processes per call, 256 in flight, median of the rounds " +
    "(target: at most 1.05 times with a second path)";
  return report(what, { us: "CPU µs per call", ratio: "ratio" }, async () => {
    await using stack = new AsyncDisposableStack();
    const sides: { of: string; cluster: Multihomed; us: number[] }[] = [];
    const kinds = [
      ["paths disabled", false, [0, 1]],
      ["one path", true, [0]],
      ["two paths", true, [0, 1]],
    ] as const;
    for (const [of, enabled, networks] of kinds) {
      const plugins = { ...linksOnly, peers: { paths: { enabled, idleTimeout: "1h" } } };
      const cluster = stack.use(await startMultihomed(["server", "client"], networks, plugins));
      if (of === "two paths") await callUntil(cluster, "a standby path", hasStandby);
      sides.push({ of, cluster, us: [] });
    }
    // The first round warms up the compiler.
    for (let round = -1; round < rounds; round++) {
      for (const { cluster: { nodes }, us } of sides) {
        const load = {
          what: "echo",
          inFlight: 256,
          ms: round < 0 ? 1500 : 1000 * seconds / rounds,
        };
        const used = await cpuOf(
          Object.values(nodes),
          () => nodes.client!.ask<Round>("load", load),
        );
        if (round >= 0) us.push((used.us[0]! + used.us[1]!) / used.result.calls);
      }
    }
    const medians = sides.map(({ us }) => us.sort((a, b) => a - b)[us.length >> 1]!);
    return sides.map(({ of }, at) => ({
      of,
      us: Number(medians[at]!.toFixed(2)),
      ratio: Number((medians[at]! / medians[0]!).toFixed(2)),
    }));
  });
}

if (import.meta.main) {
  await runBenches([benchFailover, benchRelayRoute, benchPathCost], {
    takesMinutes: 4,
    defaults: { minutes: 1 },
  });
}
