// The printed manifest in a cluster whose pods and API server have only IPv6 addresses.
import assert from "node:assert/strict";
import { kubeTest } from "../../harness/kube_apiserver.ts";
import { PodCluster, podsMissing } from "../../harness/pods.ts";
import { startMycnet, tempFolder } from "../../harness/processes.ts";
import { buildImage, outputOf } from "./image.ts";
import { call } from "./load.ts";

kubeTest("pods run, are scraped and scale down on IPv6", podsMissing(), async () => {
  await using folder = await tempFolder();
  const image = await buildImage(folder.path);
  await using cluster = await PodCluster.start("prod", { "shop:1": image }, "IPv6");
  const apply = async (sclerotia: number) => {
    const args =
      "manifest kubernetes --image shop:1 --name shop -n prod --workers 1 --ipv6 --metrics";
    const command = [...args.split(" "), `--sclerotia=${sclerotia}`];
    const manifest = await outputOf(startMycnet(command, { cwd: image.workingDir }));
    await cluster.kubectl(["apply", "--filename=-"], manifest);
    return await cluster.untilReady("shop", sclerotia + 1);
  };
  const pods = await apply(4);
  for (const pod of pods) {
    assert.match(pod.ip, /:/);
    assert.match(await call(pod, "greeter/hello", "Ada"), /^shop-worker-/);
    const { annotations } = pod.object.metadata;
    const { body } = await pod.fetch(annotations["prometheus.io/port"], "/metrics");
    assert.match(body, new RegExp(`^mycnet_node_info{node_id="${pod.name}"`, "m"));
    assert.equal((await pod.fetch("metrics", "/api/v1/cluster")).status, 404);
  }
  const keys = Array.from({ length: 16 }, (_, at) => `counter/add?key=${at}`);
  for (const key of keys) await call(pods[0], key, 1);
  await apply(3);
  for (const key of keys) assert.equal(await call(pods[0], key, 1), 2);
});
