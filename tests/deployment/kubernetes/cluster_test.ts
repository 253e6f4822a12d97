// The printed manifest, applied to a real control plane, with the pods' processes running.
import assert from "node:assert/strict";
import { type Json, kubeTest } from "../../harness/kube_apiserver.ts";
import { PodCluster, podsMissing, zones } from "../../harness/pods.ts";
import type { RunningPod } from "../../harness/pods/pod.ts";
import { rootPath, startMycnet, tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { buildImage, outputOf } from "./image.ts";
import { call, Load } from "./load.ts";

const [sclerotia, workers] = ["shop-sclerotia", "shop-worker"];
/** The command line in a pod, as docs/operations/kubernetes.md runs it. */
const mycnet = ["deno", "run", "-A", "main.ts"];

/** How many workers the scaling step goes up to. The large run sets MYCNET_KUBE_WORKERS=10. */
const mostWorkers = Number(Deno.env.get("MYCNET_KUBE_WORKERS") ?? 4);

/** What the steps share. */
interface Scene {
  readonly cluster: PodCluster;
  /** Prints the manifest for an image, and applies it. */
  apply(image: string, ...flags: string[]): Promise<void>;
}

/** Reads `/self` or a path of the admin API from a pod. */
async function read(pod: RunningPod, path: string): Promise<Json> {
  const { status, body } = await pod.fetch(9000, path);
  assert.equal(status, 200, body);
  return JSON.parse(body);
}

/** Asserts that the sclerotia are the three voters of one group, and returns its history's id. */
async function groupOf(cluster: PodCluster): Promise<string> {
  const pods = await cluster.untilReady(sclerotia, 3);
  const all = await Promise.all(pods.map((it) => read(it, "/api/v1/coordination")));
  for (const { voters, history } of all) {
    assert.deepEqual(voters.toSorted(), pods.map((it) => it.name));
    assert.equal(history.id, all[0].history.id);
  }
  return all[0].history.id;
}

async function scaleWorkers(cluster: PodCluster, count: number): Promise<RunningPod[]> {
  await cluster.kubectl(["scale", `deployment/${workers}`, `--replicas=${count}`]);
  return await cluster.untilReady(workers, count);
}

const steps: Record<string, (scene: Scene) => Promise<void>> = {
  async "three sclerotia start at once and form one cluster, which two workers join"(scene) {
    const { cluster } = scene;
    await scene.apply("shop:1");
    await cluster.untilReady("shop", 5);
    await groupOf(cluster);
    for (const pod of cluster.pods()) {
      const { id, type, rack } = await read(pod, "/self");
      const expected = pod.name.startsWith(workers) ? "rhizomorph" : "sclerotia";
      assert.deepEqual([id, type, rack], [pod.name, expected, pod.object.spec.nodeName]);
      assert.ok(zones.includes(rack));
      assert.match(await call(pod, "greeter/hello", "Ada"), /^shop-worker-/);
    }
    const [first] = cluster.pods(sclerotia);
    assert.match(await first.exec([...mycnet, "call", "greeter/hello", '"Ada"']), /shop-worker-/);
  },

  async "the guide's drain command finds nothing that blocks it"({ cluster }) {
    const guide = await Deno.readTextFile(`${rootPath}docs/operations/kubernetes.md`);
    const flags = /^kubectl drain NODE (.*)$/m.exec(guide)![1].split(" ");
    for (const node of zones) await cluster.kubectl(["drain", node, ...flags, "--dry-run=client"]);
  },

  async "the disruption budget lets one sclerotia be evicted, and not two"({ cluster }) {
    const evict = (name: string) =>
      cluster.server.request("POST", `/api/v1/namespaces/prod/pods/${name}/eviction`, {
        apiVersion: "policy/v1",
        kind: "Eviction",
        metadata: { name },
      });
    const [first, second] = cluster.pods(sclerotia);
    await waitFor("the budget to allow an eviction", () => evict(first.name));
    await assert.rejects(evict(second.name), { status: 429 });
    await cluster.until("the evicted pod to be gone", () => first.isGone);
    await groupOf(cluster);
  },

  async "workers scale up and down with no failed call"({ cluster }) {
    await using load = new Load(cluster);
    const pods = await scaleWorkers(cluster, mostWorkers);
    await cluster.until("calls to every worker", () => {
      return load.hasFailed || pods.every((it) => load.servers.has(it.name));
    });
    await scaleWorkers(cluster, 2);
    await load.finish();
  },

  async "applying a new image rolls all pods with no failed call, and keeps the CA"(scene) {
    const { cluster } = scene;
    const stored = async () => [
      await groupOf(cluster),
      await cluster.kubectl(["get", "secret/shop-ca", "configmap/shop-ca", "-o=jsonpath={..data}"]),
    ];
    const before = await stored();
    assert.match(before[1], /BEGIN CERTIFICATE/);
    await using load = new Load(cluster);
    const old = cluster.pods();
    await scene.apply("shop:2");
    await cluster.until("the old pods to be gone", () => old.every((it) => it.isGone));
    await cluster.untilReady("shop", 5);
    await load.finish();
    assert.deepEqual(await stored(), before);
  },

  async "a canary gets the share that the guide's rule gives it, until it is removed"(scene) {
    const { cluster } = scene;
    const [first] = cluster.pods(sclerotia);
    const guide = await Deno.readTextFile(`${rootPath}docs/operations/kubernetes.md`);
    await first.exec([...mycnet, "route", "greeter", "--set-rules", /'(\[.*\])'/.exec(guide)![1]]);
    await scene.apply("shop:2", "--canary-image", "shop:1");
    const [canary] = await cluster.untilReady("shop-canary", 1);
    const hello = () => call(first, "greeter/hello", "Ada");
    for (let calls = 0; await hello() !== canary.name; calls++) assert.ok(calls < 5000);
    let share = 0;
    for (let calls = 0; calls < 200; calls++) share += Number(await hello() === canary.name) / 200;
    assert.ok(share < 0.17, `${share}; without the rule it would be a third`);
    await scene.apply("shop:2");
    await cluster.until("the canary to be gone", () => canary.isGone);
  },

  async "a pod that lost its volume is a voter of the same group once it is ready"({ cluster }) {
    const group = await groupOf(cluster);
    const [first] = cluster.pods(sclerotia);
    const count = await call(first, "counter/add?key=kept", 1);
    await cluster.kubectl([
      "delete",
      "--wait=false",
      `pvc/state-${first.name}`,
      `pod/${first.name}`,
    ]);
    await cluster.until("the pod to be gone", () => first.isGone);
    assert.equal(await groupOf(cluster), group);
    assert.equal(await call(cluster.pods(sclerotia)[0], "counter/add?key=kept", 1), count + 1);
  },

  async "workers whose pods are gone have left the member list"({ cluster }) {
    const names = cluster.pods().map((it) => it.name);
    const members = () => cluster.pods()[0].exec([...mycnet, "members"]);
    const areListed = (listed: string) =>
      [...new Set(listed.match(/^shop-\S+/gm))].sort().join() === names.join();
    await waitFor(`the members ${names}`, members, areListed, { intervalMs: 2000 });
  },

  async "all sclerotia are deleted at once, and come back as the same group"({ cluster }) {
    const group = await groupOf(cluster);
    const old = cluster.pods(sclerotia);
    const count = await call(old[0], "counter/add?key=kept", 1);
    await cluster.kubectl(["delete", "--wait=false", ...old.map((it) => `pod/${it.name}`)]);
    await cluster.until("the pods to be gone", () => old.every((it) => it.isGone));
    assert.equal(await groupOf(cluster), group);
    assert.equal(await call(cluster.pods(sclerotia)[0], "counter/add?key=kept", 1), count + 1);
  },

  async "without the API server, pods stay ready, restart, and say since when"({ cluster }) {
    await cluster.server.stop();
    const pods = cluster.pods();
    for (const pod of pods) {
      await waitFor(
        `${pod.name} to miss the API server`,
        async () => JSON.stringify((await read(pod, "/self")).health),
        (health) => /no response from the Kubernetes API server at \S+ since \d{4}-/.test(health),
      );
      assert.equal((await pod.fetch("probes", "/readyz")).status, 200);
    }
    const restarted = [cluster.pods(sclerotia)[1], cluster.pods(workers)[0]];
    await Promise.all(restarted.map((it) => it.kill()));
    await cluster.until(
      "the killed containers to be ready again",
      () => restarted.every((it) => it.runs.length === 2 && it.isReady),
    );
    for (const pod of restarted) {
      assert.equal((await read(pod, "/self")).rack, pod.object.spec.nodeName);
    }
    for (const pod of pods) assert.match(await call(pod, "greeter/hello", "Ada"), /^shop-worker-/);
  },
};

kubeTest("a project runs on Kubernetes from its manifest", podsMissing(), async (t) => {
  await using folder = await tempFolder();
  const image = await buildImage(folder.path);
  await using cluster = await PodCluster.start("prod", { "shop:1": image, "shop:2": image });
  const apply = async (name: string, ...flags: string[]) => {
    const args = ["manifest", "kubernetes", "--image", name, "--name", "shop", "-n", "prod"];
    const manifest = await outputOf(startMycnet([...args, ...flags], { cwd: image.workingDir }));
    // Shorter pauses between pods make the test faster, and harder to pass.
    const hasty = manifest.replaceAll(/minReadySeconds: \d+/g, "minReadySeconds: 1");
    await cluster.kubectl(["apply", "--filename=-"], hasty);
  };
  for (const [name, step] of Object.entries(steps)) {
    if (!await t.step(name, () => step({ cluster, apply }))) return;
  }
});
