// Follows docs/operations/kubernetes.md on a real cluster of one Node, under load.
import assert from "node:assert/strict";
import { nodeName, type Pod, zone } from "../../harness/containers/kubernetes.ts";
import { containerTest } from "../../harness/containers/programs.ts";
import type { Json } from "../../harness/kube_apiserver.ts";
import { waitFor } from "../../harness/wait.ts";
import { runSteps, type Steps } from "../containers/steps.ts";
import { guide, sclerotia, type Shop, startShop, workers } from "./shop.ts";

/** Runs the command line in a pod. */
function mycnet({ run }: Shop, args: string): Promise<string> {
  return run(guide.command("kubectl exec", "mycnet status").replace("status", args));
}

/** Asserts that three ready sclerotia are the voters, and returns the id of the group's history. */
async function groupOf(shop: Shop): Promise<string> {
  const pods = await shop.cluster.untilReady(sclerotia, 3);
  const { voters, history } = JSON.parse(await mycnet(shop, "coordination --json"));
  assert.deepEqual(voters.toSorted(), pods.map((it) => it.name));
  return history.id;
}

function restartsOf(pod: Pod): number {
  return pod.object.status.containerStatuses[0].restartCount;
}

const steps: Steps<Shop> = {
  async "three sclerotia start at once and form one cluster, which two workers join"(shop) {
    await shop.apply(1);
    await shop.run(guide.command("kubectl rollout status"));
    const pods = await shop.cluster.untilReady("shop", 5);
    assert.match(await shop.run(guide.command("mycnet call greeter")), /shop-worker-/);
    await groupOf(shop);
    for (const pod of pods) {
      const { id, type, rack } = await shop.client.describe(pod.ip);
      const expected = pod.name.startsWith(workers) ? "rhizomorph" : "sclerotia";
      assert.deepEqual([id, type, rack], [pod.name, expected, zone]);
    }
    await shop.client.untilCacheWorks();
  },

  async "the guide's drain command finds nothing that blocks it"({ run }) {
    await run(`${guide.command("kubectl drain").replace("NODE", nodeName)} --dry-run=client`);
  },

  async "a new image rolls out with no failed call, and the CA stays"(shop) {
    const stored = async () => [
      await groupOf(shop),
      await shop.run("kubectl get secret/shop-ca configmap/shop-ca --output=jsonpath={..data}"),
    ];
    const before = await stored();
    assert.match(before[1], /BEGIN CERTIFICATE/);
    const old = await shop.cluster.pods();
    await shop.client.withoutFailure(async () => {
      await shop.apply(2);
      await shop.cluster.untilReady("shop", 5, old);
    });
    assert.deepEqual(await stored(), before);
  },

  async "workers and sclerotia scale up and down with no failed call"(shop) {
    const { cluster, client } = shop;
    await client.withoutFailure(async () => {
      await shop.apply(2, "--sclerotia 4 --workers 3");
      await cluster.untilReady("shop", 7);
      await client.untilAnswersFrom((await cluster.pods(workers)).map((it) => it.name));

      await shop.apply(2, "--max-workers 2");
      await cluster.untilReady("shop", 5);
      for (const type of ["counter", "cache"]) {
        const hasLeft = (listed: string) => !listed.includes(`${sclerotia}-3`);
        const list = () => mycnet(shop, `sessions ${type}`);
        await waitFor(`the copies of ${type} to move`, list, hasLeft, { intervalMs: 3000 });
      }
      await shop.run(guide.command("kubectl delete pvc state-").replace("-4", "-3"));
    });
  },

  async "a deleted pod comes back with no failed call"({ cluster, client, run }) {
    const [, pod] = await cluster.pods(sclerotia);
    await client.withoutFailure(async () => {
      await run(`kubectl delete pod/${pod.name}`);
      await cluster.untilReady("shop", 5, [pod]);
    });
  },

  async "the disruption budget lets one sclerotia be evicted, and not two"({ cluster, run }) {
    const evict = ({ name }: Pod) => {
      const eviction = { apiVersion: "policy/v1", kind: "Eviction", metadata: { name } };
      const path = `/api/v1/namespaces/default/pods/${name}/eviction`;
      return run(`kubectl create --raw=${path} --filename=- <<< '${JSON.stringify(eviction)}'`);
    };
    const [first, second] = await cluster.pods(sclerotia);
    await waitFor("the budget to allow an eviction", () => evict(first));
    await assert.rejects(evict(second), /disruption budget/);
    await cluster.untilReady("shop", 5, [first]);
  },

  async "a canary gets the share that the guide's rule gives it, until it is removed"(shop) {
    await shop.run(guide.command("mycnet route greeter"));
    await shop.apply(2, "--canary-image example.com/shop:1");
    const [canary] = await shop.cluster.untilReady("shop-canary", 1);
    const isCanary = async () => await shop.client.call("greeter/hello", "Ada") === canary.name;
    await waitFor("the canary to answer", isCanary, Boolean, { intervalMs: 10 });
    let share = 0;
    for (let calls = 0; calls < 200; calls++) share += Number(await isCanary()) / 200;
    assert.ok(share < 0.17, `${share}; without the rule it would be a third`);
    await shop.apply(2);
    await shop.cluster.untilReady("shop", 5, [canary]);
  },

  async "a pod that lost its volume is a voter of the same group once it is ready"(shop) {
    const group = await groupOf(shop);
    const [, pod] = await shop.cluster.pods(sclerotia);
    await shop.client.underLoad(async () => {
      await shop.run(guide.command("kubectl delete pvc/"));
      await shop.cluster.untilReady("shop", 5, [pod]);
    });
    assert.equal(await groupOf(shop), group);
  },

  async "a node that is killed for lack of memory comes back"({ cluster, client, run }) {
    const name = `${sclerotia}-2`;
    await client.underLoad(async () => {
      await run(`kubectl exec ${name} -- sh -c 'kill -USR2 1'`);
      const isBack = ([pod]: Pod[]) => restartsOf(pod) === 1 && pod.isReady;
      const [{ object }] = await cluster.until(`${name} to restart`, name, isBack);
      assert.equal(object.status.containerStatuses[0].lastState.terminated.reason, "OOMKilled");
    });
  },

  async "all pods are deleted at once, and come back as the same group with a cache"(shop) {
    const group = await groupOf(shop);
    const old = await shop.cluster.pods();
    const copies = () => mycnet(shop, "sessions cache");
    await waitFor("a worker to hold part of the cache", copies, (it) => it.includes(workers));
    await shop.client.underLoad(async () => {
      await shop.run("kubectl delete pods --all");
      await shop.cluster.untilReady("shop", 5, old);
    });
    assert.equal(await groupOf(shop), group);
    await shop.client.untilCacheWorks();
  },

  async "workers whose pods are gone have left the member list"(shop) {
    const names = (await shop.cluster.pods()).map((it) => it.name);
    const areListed = (listed: string) =>
      [...new Set(listed.match(/^shop-\S+/gm))].sort().join() === names.join();
    const list = () => mycnet(shop, "members");
    await waitFor(`the members ${names}`, list, areListed, { intervalMs: 3000 });
  },

  async "without the API server, pods stay ready, restart, and say since when"(shop) {
    const { cluster, client } = shop;
    const pods = await cluster.untilReady("shop", 5);
    const isReady = async ({ ip }: Pod) => (await client.get(ip, 7070, "/readyz")).status === 200;
    await cluster.stopApiServer();
    for (const pod of pods) {
      await waitFor(
        `${pod.name} to miss the API server`,
        async () => JSON.stringify((await client.describe(pod.ip)).health),
        (health) => /no response from the Kubernetes API server at \S+ since \d{4}-/.test(health),
      );
      assert.ok(await isReady(pod));
    }
    for (const pod of [pods[1], pods[4]]) {
      const { generation } = await client.describe(pod.ip);
      await cluster.killContainer(pod);
      const hasRestarted = (self: Json) => self.generation > generation;
      const self = await waitFor("a restart", () => client.describe(pod.ip), hasRestarted);
      assert.equal(self.rack, zone);
      await waitFor(`${pod.name} to be ready`, () => isReady(pod));
    }
    assert.match(await client.call("greeter/hello", "Ada"), /^shop-worker-/);
  },
};

containerTest("a project runs on Kubernetes as the guide says", async (t) => {
  await using shop = await startShop("IPv4");
  await runSteps(t, steps, shop, () => shop.cluster.report());
});
