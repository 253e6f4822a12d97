/**
 * From a pasted token to the first answered call, on a machine that had nothing.
 *
 *     deno run -A bench/join.ts [--starts 10] [--json]
 *
 * The clock runs from just before `mycnet join` is started. When that has ended, `mycnet node` starts,
 * and once it is ready it is asked to call a service of the node that let it in. Everything is as users
 * have it: mutual TLS, gossip, admin and its gateway. Each time another machine joins, with a key of its
 * own and the same token. Module caches are warm: one goes before.
 */
import { join } from "node:path";
import type { Invitation } from "../core/contracts/identity.ts";
import { ask, type RunningProcess, startNode, TestCluster } from "../tests/harness/cluster.ts";
import { freePorts } from "../tests/harness/ports.ts";
import { started, startMycnet, tempFolder } from "../tests/harness/processes.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { median } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";

const headers = { "content-type": "application/json" };

/** Measures machines that join. */
export async function benchJoin({ starts }: BenchOptions): Promise<Report> {
  await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
  await cluster.declare("a", [], { plugins: { swim: {} } });
  await using a = await cluster.start("a");
  const made = await ask(a, "/api/v1/network/invitations", {
    method: "POST",
    headers,
    body: JSON.stringify({ type: "rhizomorph", uses: starts + 1 }),
  });
  const { token }: Invitation & { readonly token: string } = await made.json();
  await joinOnce(token, "warm");
  const took: (readonly number[])[] = [];
  for (let at = 0; at < starts; at++) took.push(await joinOnce(token, `b${at}`));
  const whats = ["`mycnet join` has ended", "`mycnet node` is ready", "the first call is answered"];
  return {
    bench: "join",
    what: `from a pasted token until then; medians of ${starts} machines`,
    columns: [
      { key: "what", title: "until" },
      { key: "ms", title: "ms" },
      { key: "least", title: "least ms" },
    ],
    rows: whats.map((what, at) => {
      const all = took.map((it) => it[at]);
      return { what, ms: median(all), least: Math.min(...all) };
    }),
  };
}

/** When each step was done, in ms from the beginning. */
async function joinOnce(token: string, id: string): Promise<readonly number[]> {
  await using folder = await tempFolder();
  const config = join(folder.path, "deno.json");
  const [links, gossip] = freePorts(2);
  const mycnet = {
    node: { bindAddress: `127.0.0.1:${links}` },
    plugins: {
      admin: { bindAddress: "127.0.0.1:0" },
      swim: { bindAddress: `127.0.0.1:${gossip}` },
    },
  };
  await Deno.writeTextFile(config, JSON.stringify({ mycnet }));
  const beganAt = performance.now();
  const passed = () => performance.now() - beganAt;
  await using joining = startMycnet(["join", token, "--id", id], { cwd: folder.path });
  if ((await joining.ended()).code !== 0) throw new Error(joining.stderr.join("\n"));
  const joined = passed();
  await using child = startNode(config);
  const { admin } = await started(child);
  const ready = passed();
  const path = join(folder.path, `.mycnet/nodes/${id}/admin.token`);
  const node = { admin, token: (await Deno.readTextFile(path)).trim() } as RunningProcess;
  while (true) {
    const options = { method: "POST", headers, body: '{"name": "Ada"}' };
    const answer = await ask(node, "/services/greeter/hello", options);
    await answer.body?.cancel();
    if (answer.ok) break; // Until it has heard of the service, there is none.
  }
  const called = passed();
  await child.stop();
  return [joined, ready, called];
}

if (import.meta.main) await runBenches([benchJoin]);
