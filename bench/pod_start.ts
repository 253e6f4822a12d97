/**
 * From the start of a worker's process to its first answered call: a pod that joins with its token
 * and looks up its zone, beside a node that has keys and static seeds.
 *
 *     deno run -A bench/pod_start.ts [--starts 10] [--json]
 *
 * It needs Linux, etcd and kube-apiserver. An EndpointSlice may not list a loopback address, so the
 * bench runs in a network namespace of its own. Every worker is `mycnet node` with a new name and
 * state folder, and a sclerotium in this process calls it until it answers. Module caches are warm.
 * The pod's EndpointSlice exists before it starts: a kubelet's delay in reporting it is not included.
 */
import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import { createHost } from "../core/kernel/real_host.ts";
import type { Node } from "../mod.ts";
import { zoneVariable } from "../plugins/discovery/kubernetes/config.ts";
import { prepare } from "../plugins/catalog/prepare.ts";
import { KubeApiServer, kubeMissing } from "../tests/harness/kube_apiserver.ts";
import { rootPath, startDeno, unstableFlags } from "../tests/harness/processes.ts";
import { waitFor } from "../tests/harness/wait.ts";
import { accounts, JoinLab } from "../tests/deployment/kubernetes/join_fixture.ts";
import type { BenchOptions } from "./lib/options.ts";
import type { Report } from "./lib/report.ts";
import { alternate, median, ratioOfMedians } from "./lib/rounds.ts";
import { runBenches } from "./lib/run.ts";
import { serviceOf } from "./programs/pod_app.ts";

/** The address of all nodes, which the namespace has on its loopback interface. */
const ip = "192.0.2.1";
const zone = "zone-a";
const subjects = {
  keys: "keys and static seeds",
  label: "token, zone from the pod's label",
  slice: "token, zone from its EndpointSlice",
} as const;
type Subject = keyof typeof subjects;

/** What the starts share. */
interface Scene {
  readonly lab: JoinLab;
  readonly caller: Node;
  readonly seed: string;
}

/** Measures starts. */
export async function benchPodStart({ starts }: BenchOptions): Promise<Report> {
  await using server = await KubeApiServer.start();
  await using lab = await JoinLab.create(server, "bench");
  const role = `/apis/rbac.authorization.k8s.io/v1/namespaces/bench/roles/${accounts.worker}`;
  const watch = {
    apiGroups: ["discovery.k8s.io"],
    resources: ["endpointslices"],
    verbs: ["watch"],
  };
  const { rules } = await server.request("GET", role);
  await server.request("PATCH", role, { rules: [...rules, watch] });
  const pod = await lab.pod(`${accounts.sclerotia}-0`, accounts.sclerotia);
  await addEndpoint(lab, "mycnet", pod.name, pod.port);
  const seed = `${ip}:${pod.port}`;
  const caller = await pod.start({
    node: { bindAddress: seed },
    join: { interval: "10s" },
    plugins: { swim: { bindAddress: `${ip}:0` }, spores: {} },
  });
  const side = (subject: Subject) => () => startWorker({ lab, caller, seed }, subject);
  const sides = { keys: side("keys"), label: side("label"), slice: side("slice") };
  await alternate(1, sides);
  const results = await alternate(starts, sides);
  return {
    bench: "pod_start",
    what: `from the start of a worker to its first answered call; medians of ${starts} starts`,
    columns: [
      { key: "what", title: "worker with" },
      { key: "ms", title: "ms" },
      { key: "least", title: "least ms" },
      { key: "ratio", title: "ours/keys" },
    ],
    rows: Object.entries(results).map(([subject, took]) => ({
      what: subjects[subject as Subject],
      ms: median(took),
      least: Math.min(...took),
      ratio: ratioOfMedians(took, results.keys),
    })),
  };
}

async function addEndpoint(
  lab: JoinLab,
  service: string,
  name: string,
  port: number,
): Promise<void> {
  await lab.server.request("POST", lab.slices, {
    metadata: { name, labels: { "kubernetes.io/service-name": service } },
    addressType: "IPv4",
    ports: [{ name: "mycnet", port }],
    endpoints: [{ addresses: [ip], zone, targetRef: { kind: "Pod", name } }],
  });
}

/** Creates a pod, and returns the path of its configuration. */
async function configure({ lab, seed }: Scene, subject: Subject, id: string): Promise<string> {
  const { port, stateDir, tokenPath, api: proxied } = await lab.pod(id);
  await addEndpoint(lab, "mycnet-worker", id, port);
  const api = { ...proxied, url: `https://127.0.0.1:${lab.server.port}` };
  const node = { type: "rhizomorph", stateDir, bindAddress: `${ip}:${port}` } as const;
  const common = { swim: { bindAddress: `${ip}:0` }, admin: { bindAddress: "127.0.0.1:0" } };
  const join = { "kubernetes-join": { tokenPath, api } };
  if (subject === "keys") await prepare({ node, plugins: join }, "/", createHost({ log() {} }));
  const kubernetes = { ownService: "mycnet-worker", pod: id, api };
  const mycnet = subject === "keys"
    ? { node: { ...node, id, rack: zone }, plugins: { ...common, static: { seeds: [seed] } } }
    : { node, plugins: { ...common, ...join, kubernetes } };
  const path = `${lab.folder.path}/${id}.json`;
  await Deno.writeTextFile(path, JSON.stringify({ mycnet }));
  return path;
}

/** Starts and stops one worker. Returns the time to its first answer, in ms. */
async function startWorker(scene: Scene, subject: Subject): Promise<number> {
  const id = `worker-${crypto.randomUUID().slice(0, 8)}`;
  const config = await configure(scene, subject, id);
  const app = fileURLToPath(new URL("./programs/pod_app.ts", import.meta.url));
  const args = ["run", "-A", ...unstableFlags, `${rootPath}mod.ts`, "node", app, "-c", config];
  const client = scene.caller.client(serviceOf(id));
  const beganAt = performance.now();
  await using child = startDeno(args, { env: { [zoneVariable]: subject === "label" ? zone : "" } });
  const rack = await waitFor("an answer", () => client.rack(null), () => true, { intervalMs: 5 });
  const ms = performance.now() - beganAt;
  assert.equal(rack, zone);
  child.signal("SIGTERM");
  await child.ended();
  return ms;
}

/** Runs this program again in a network namespace that has the address. Returns its exit code. */
async function runInNamespace(): Promise<number> {
  const script = `ip link set lo up && ip address add ${ip}/32 dev lo && exec "$@"`;
  const again = [Deno.execPath(), "run", "-A", import.meta.filename!, ...Deno.args];
  const user = Deno.uid() === 0 ? [] : ["--map-root-user"];
  const args = ["--net", ...user, "sh", "-c", script, "sh", ...again];
  const env = { MYCNET_BENCH_NAMESPACE: "1" };
  return (await new Deno.Command("unshare", { args, env }).spawn().status).code;
}

if (import.meta.main) {
  assert.ifError(kubeMissing());
  if (Deno.env.has("MYCNET_BENCH_NAMESPACE")) await runBenches([benchPodStart]);
  else Deno.exit(await runInNamespace());
}
