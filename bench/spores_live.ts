/**
 * Spores among real nodes: writes until all have applied them, and a start from a seed file.
 *
 *     deno run -A bench/spores_live.ts [--live 32] [--seconds 3] [--starts 10] [--json]
 *
 * All nodes are in this process, so one core verifies for all of them; each has links over mutual TLS
 * to the three before it. The limit beside the writes is as many bare Ed25519 verifications.
 */
import { generateKeyPairSync, sign, verify } from "node:crypto";
import { z } from "zod";
import { createNode, defineService, type MycnetConfig, type Node } from "../mod.ts";
import { spores } from "../plugin.ts";
import { testAuthority } from "../tests/harness/test_ca.ts";
import { delay } from "./lib/delay.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

/** Writes under way at a time. */
const batch = 50;
const ping = defineService("ping", {
  version: 1,
  methods: { ping: { input: z.void(), output: z.void() } },
});

type Start = (id: string, plugins: MycnetConfig["plugins"]) => Promise<Node>;

/** Measures both. */
export async function benchSporesLive({ live, seconds, starts }: BenchOptions): Promise<Report> {
  const ids = Array.from({ length: live + 1 }, (_, at) => `n${at}`);
  await using authority = await testAuthority(ids);
  const { stateDir } = authority;
  const start: Start = (id, plugins) =>
    createNode({
      config: false,
      node: { id, stateDir, bindAddress: "127.0.0.1:0" },
      plugins: {
        swim: false,
        admin: false,
        "http-gateway": false,
        raft: false,
        file: false,
        ...plugins,
      },
      log: () => {},
    });
  const [bySeed, byAddress] = await boots(start, `${stateDir}/seed.json`, starts);
  const ours = await writes(start, ids, seconds);
  return {
    bench: "spores_live",
    what: "real nodes in one process",
    columns: ["what", "ours", "beside", "that is"].map((key) => ({ key, title: key })),
    rows: [
      {
        what: `writes a second, applied at ${live} others`,
        ours,
        beside: verifications() / live,
        "that is": "Ed25519 alone",
      },
      {
        what: "start to first answer by a seed file, ms",
        ours: bySeed,
        beside: byAddress,
        "that is": "a configured address",
      },
    ],
  };
}

async function writes(start: Start, ids: readonly string[], seconds: number): Promise<number> {
  await using stack = new AsyncDisposableStack();
  const nodes: Node[] = [];
  for (const id of ids) {
    const seeds = nodes.slice(-3).map((it) => it.addresses[0]);
    nodes.push(stack.use(await start(id, { static: { seeds } })));
  }
  const tables = nodes.map((it) => it.get(spores).table);
  const equal = async () => {
    while (tables.some(({ sum }) => sum !== tables[0].sum)) await delay(1);
  };
  await equal();
  const store = nodes[0].store("bench", z.int(), { tier: "latent" });
  const beganMs = performance.now();
  let count = 0;
  do {
    for (let at = 0; at < batch; at++) await store.set(`${count % 5000}`, count++);
    await equal();
  } while (performance.now() - beganMs < seconds * 1000);
  return count / (performance.now() - beganMs) * 1000;
}

function verifications(): number {
  const { privateKey, publicKey } = generateKeyPairSync("ed25519");
  const bytes = new Uint8Array(64);
  const signature = sign(null, bytes, privateKey);
  const beganMs = performance.now();
  for (let at = 0; at < 2000; at++) verify(null, bytes, publicKey, signature);
  return 2000 / (performance.now() - beganMs) * 1000;
}

/** Medians in ms: by the file, and by an address. */
async function boots(start: Start, location: string, starts: number): Promise<number[]> {
  await using server = await start("n0", { seed: { location }, raft: {}, file: {} });
  server.serve(ping, { ping() {} });
  while (server.get(spores).table.tier("seed").size === 0) await delay(10);
  const ways: MycnetConfig["plugins"][] = [{ seed: { location } }, {
    static: { seeds: server.addresses },
  }];
  const took = ways.map((): number[] => []);
  for (let at = 0; at < 2 * starts; at++) {
    const beganMs = performance.now();
    await using node = await start("n1", ways[at % 2]);
    await node.client(ping).ping(undefined, { timeout: "60s" });
    took[at % 2].push(performance.now() - beganMs);
  }
  return took.map(median);
}

if (import.meta.main) await runBenches([benchSporesLive]);
