/**
 * From the start of a node until another one, which knows nothing but where to look,
 * has an answer from it.
 *
 *     deno run -A bench/discovery.ts [--starts 10] [--json]
 *
 * Both are in this process, over plaintext TCP on loopback, with the settings that a
 * plugin comes with; the server is a real one, on this machine, started for it. Beside
 * them stands a seed in the configuration, which nobody has to be asked for. Servers
 * that are not installed are left out.
 */
import { z } from "zod";
import { createNode, defineService } from "../mod.ts";
import type { DiscoveryServer } from "../tests/conformance/discovery.ts";
import { ConsulAgent, consulMissing } from "../tests/harness/consul.ts";
import { dnsmasqMissing, NameServer } from "../tests/harness/dnsmasq.ts";
import { etcdMissing, EtcdServer } from "../tests/harness/etcd.ts";
import { freePort } from "../tests/harness/ports.ts";
import type { BenchOptions } from "./lib/options.ts";
import { addRows } from "./lib/progress.ts";
import type { Report } from "./lib/report.ts";
import { median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const greeter = defineService("greeter", {
  version: 1,
  methods: { hello: { input: z.string(), output: z.string(), idempotent: true } },
});

const servers: Readonly<Record<string, [string | undefined, () => Promise<DiscoveryServer>]>> = {
  dns: [dnsmasqMissing(), () => NameServer.start()],
  etcd: [etcdMissing(), () => EtcdServer.start()],
  consul: [consulMissing(), () => ConsulAgent.start()],
};

/** Measures how soon nodes find each other. */
export async function benchDiscovery({ starts }: BenchOptions): Promise<Report> {
  const port = freePort();
  const seeds = [`127.0.0.2:${port}`, `127.0.0.3:${port}`];
  const rows = [rowOf("a seed", await measure(starts, port, { static: { seeds } }))];
  for (const [name, [missing, start]] of Object.entries(servers)) {
    if (missing !== undefined) continue;
    await using server = await start();
    const { ttl: _ttl, minInterval: _interval, ...config } = server.config;
    if (name === "dns") await server.enter(Object.fromEntries(seeds.map((it) => [it, it])));
    const plugin = name === "dns" ? { ...config, port } : config;
    addRows(rows, rowOf(name, await measure(starts, port, { [name]: plugin })));
  }
  return {
    bench: "discovery",
    what: `from the start of a node to its first answer; medians of ${starts} starts`,
    columns: [
      { key: "what", title: "found by" },
      { key: "ms", title: "ms" },
      { key: "least", title: "least ms" },
      { key: "most", title: "most ms" },
    ],
    rows,
  };
}

const rowOf = (what: string, took: readonly number[]) => ({
  what,
  ms: median(took),
  least: Math.min(...took),
  most: Math.max(...took),
});

async function measure(starts: number, port: number, plugins: object): Promise<number[]> {
  const node = (id: string, host: string) =>
    createNode({
      config: false,
      node: { id, cluster: "test", bindAddress: `${host}:${port}` },
      plugins: {
        tls: false,
        tcp: { insecure: true },
        identity: { insecure: true },
        admin: { listen: false },
        ...plugins,
      },
      log: () => {},
    });
  await using caller = await node("caller", "127.0.0.2");
  const client = caller.client(greeter);
  const took: number[] = [];
  for (let i = 0; i <= starts; i++) {
    const beganAt = performance.now();
    await using server = await node("server", "127.0.0.3");
    await using _serving = server.serve(greeter, { hello: (name) => `Hello, ${name}` });
    await client.hello("Ada", { timeout: "60s" });
    if (i > 0) took.push(performance.now() - beganAt); // The first one loads the plugins.
  }
  return took;
}

if (import.meta.main) await runBenches([benchDiscovery], { takesMinutes: 1 });
