import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { z } from "zod";
import { coordination } from "../../../core/contracts/coordination.ts";
import { issuer, nodeRemoval } from "../../../core/contracts/identity.ts";
import { spores } from "../../../core/contracts/spores.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { dialToJoin } from "../../../cli/start.ts";
import { defineService } from "../../../mod.ts";
import { askIssuers } from "../../../plugins/cluster/identity/enrolment/ask.ts";
import { generatePrivateKey } from "../../../plugins/cluster/identity/keys.ts";
import { joinRules } from "../../../plugins/cluster/identity/kubernetes/rbac.ts";
import { tagsOf } from "../../../plugins/shared/certificates/chain.ts";
import { testAuthority } from "../../harness/test_ca.ts";
import { KubeApiServer, kubeMissing, kubeTest } from "../../harness/kube_apiserver.ts";
import { nodeArguments, started, startMycnet } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { startIssuer } from "../../integration/joining/fixture.ts";
import { accounts, audience, JoinLab, type Pod } from "./join_fixture.ts";

const echo = defineService("echo", {
  version: 1,
  methods: { say: { input: z.string(), output: z.string() } },
});
const dayMs = 86_400_000;
const bootstrapLine = /Bootstrapping the cluster's Raft group/;
const bootstrapped = (pod: Pod) => pod.log.some((it) => bootstrapLine.test(it));
const isMember = (pod: Pod, id: string) => pod.node!.membership!.member(id) !== undefined;
const stateOf = (pod: Pod, id: string) => pod.node!.membership!.member(id)?.state;
const isIssued = (pod: Pod, id: string) =>
  pod.node!.get(issuer).issued().some((it) => it.id === id);
const groupOf = (pod: Pod) => pod.node!.get(coordination).status({ timeout: "2s" });

/** Waits until each of the pods sees exactly them as healthy voters. */
async function untilVoters(pods: readonly Pod[]): Promise<void> {
  const names = pods.map((it) => it.name).sort().join();
  for (const pod of pods) {
    await waitFor(`${pod.name} to see the voters ${names}`, async () => {
      const { voters, learners, spare } = await groupOf(pod);
      return voters.toSorted().join() === names && learners.length === 0 &&
        spare === (pods.length - 1) >> 1;
    });
  }
}

/** The audit entries of joins, from all of these sclerotia. */
async function audited(pods: readonly Pod[]): Promise<Record<string, string>[]> {
  const texts = await Promise.all(
    pods.map((it) => it.file(`nodes/${it.name}/audit.log`).catch(() => "")),
  );
  return texts.join("").split("\n").filter(Boolean).map((it) => JSON.parse(it))
    .filter((it) => it.act === "join");
}

/** Waits until a sweep has run from start to end, by giving it a pod to forget. */
async function afterSweep(lab: JoinLab, by: Pod, name: string): Promise<void> {
  const pod = await lab.pod(name);
  await pod.start();
  await waitFor(`${name} to be a member`, () => isMember(by, name));
  await pod.delete();
  await waitFor(`${name} to be forgotten`, () => !isMember(by, name));
}

type Step = (name: string, run: () => Promise<void>) => Promise<unknown>;

async function firstStart(step: Step, lab: JoinLab, servers: Pod[]): Promise<void> {
  await step("sclerotia that start together create one CA and one Raft group", async () => {
    const early = await lab.pod("worker-early");
    const waiting = early.start();
    const plugins = { primary: { interval: "500ms" } };
    await early.logs(/Waiting to join.*has no CA certificate yet.*first sclerotium/);
    await Promise.all([waiting, ...servers.map((it) => it.start({ plugins }))]);
    await untilVoters(servers);
    assert.equal(servers.filter(bootstrapped).length, 1);
    const published = (await lab.data("configmaps"))["ca.pem"];
    for (const pod of [early, ...servers]) {
      assert.equal(await pod.file("ca.pem"), published);
      await assert.rejects(pod.file("ca.key"), Deno.errors.NotFound);
    }
    for (const pod of servers) pod.node!.serve(echo, { say: (text) => text });
    assert.equal(await early.node!.client(echo).say("hello", { timeout: "60s" }), "hello");
    const { id, type, cluster } = early.node!.self;
    assert.deepEqual([id, type, cluster], ["worker-early", "rhizomorph", "mycnet"]);
    assert.deepEqual(tagsOf(new X509Certificate(await early.file(`nodes/${id}/cert.pem`))), {
      "enrolled-by": "kubernetes",
      "service-account": accounts.worker,
    });
    await early.delete();
  });

  await step("a worker's account can read neither the Secret nor pods", async () => {
    const as = `--as=system:serviceaccount:${lab.namespace}:${accounts.worker}`;
    for (const what of ["secret/mycnet-ca", "pods"]) {
      await assert.rejects(lab.server.kubectl(["-n", lab.namespace, as, "get", what]), /Forbidden/);
    }
  });
}

async function refusals(step: Step, lab: JoinLab, servers: Pod[]): Promise<void> {
  const { server, namespace } = lab;
  await step("a wrong account, audience, namespace or binding is refused and audited", async () => {
    const objects = { secret: "", configMap: "mycnet-ca", statefulSet: "" };
    await server.createAccount(namespace, "other", joinRules("rhizomorph", objects).role);
    await server.createNamespace("elsewhere");
    await server.createAccount("elsewhere", accounts.worker);
    await server.createPod("elsewhere", "bad-namespace", accounts.worker);
    const cases = [
      ["bad-account", "other", namespace, audience, /service account "other" may not join/],
      ["bad-audience", accounts.worker, namespace, "other", /audience/],
      ["bad-namespace", accounts.worker, "elsewhere", audience, /namespace "elsewhere"/],
    ] as const;
    const tokens: string[] = [];
    for (const [name, account, from, audience, message] of cases) {
      const pod = await lab.pod(name, account);
      tokens.push(await server.token(from, account, { audience, pod: name }));
      await Deno.writeTextFile(pod.tokenPath, tokens.at(-1)!);
      await assert.rejects(pod.start(), { code: "permission_denied", message });
    }
    const greedy = await lab.pod("bad-type");
    const { "ca.pem": ca } = await lab.data("configmaps");
    const ask = (credential: string, id: string, type: "sclerotia" | "rhizomorph") =>
      askIssuers(lab.seeds, ca, {
        privateKey: generatePrivateKey(),
        fields: { method: "kubernetes", credential, id, type },
      }, { host: createHost(), dial: dialToJoin, signal: new AbortController().signal });
    const own = await Deno.readTextFile(greedy.tokenPath);
    const unbound = await server.token(namespace, accounts.worker, { audience });
    await assert.rejects(ask(own, "bad-type", "sclerotia"), /is for the rhizomorph "bad-type"/);
    await assert.rejects(ask(own, "bad-id", "rhizomorph"), /is for the rhizomorph "bad-type"/);
    await assert.rejects(ask(unbound, "bad-binding", "rhizomorph"), /not bound to a pod/);

    await waitFor("six audit records", async () => (await audited(servers)).length === 6);
    const entries = await audited(servers);
    for (const [name, , , , reason] of cases) {
      assert.match(entries.find((it) => it.node === name)!.reason, reason);
    }
    const written = JSON.stringify([entries, servers.map((it) => it.log)]);
    for (const token of [...tokens, own, unbound]) {
      assert.ok(!written.includes(token.split(".")[2]));
    }
  });

  await step("a pod name that is too long for a node id fails at once", async () => {
    const pod = await lab.pod("w".repeat(64));
    await assert.rejects(pod.start(), { code: "config_invalid", message: /64 characters.*63/ });
  });

  await step("a pod without its RBAC rule says which one is missing", async () => {
    await server.createAccount(namespace, "powerless");
    const pod = await lab.pod("powerless", "powerless");
    await pod.givesUp(/RBAC rule.*get configmaps "mycnet-ca"/);
  });
}

async function outages(step: Step, lab: JoinLab, servers: Pod[]): Promise<void> {
  await step("without the API server pods with keys start, and nothing is forgotten", async () => {
    const [kept, gone, fresh] = await Promise.all(
      ["kept", "gone", "fresh"].map((it) => lab.pod(`worker-${it}`)),
    );
    await Promise.all([kept.start(), gone.start()]);
    await waitFor("the pod to be a member", () => servers.every((it) => isMember(it, gone.name)));
    const certificate = await kept.file(`nodes/${kept.name}/cert.pem`);
    const { "ca.pem": ca } = await lab.data("configmaps");
    let joining: Promise<unknown>;
    {
      using _outage = lab.outage();
      await gone.delete();
      await kept.stop();
      await kept.start();
      assert.equal(await kept.node!.client(echo).say("still", { timeout: "60s" }), "still");
      assert.equal(await kept.file(`nodes/${kept.name}/cert.pem`), certificate);
      const credential = await Deno.readTextFile(fresh.tokenPath);
      const asked = askIssuers(lab.seeds, ca, {
        privateKey: generatePrivateKey(),
        fields: { method: "kubernetes", credential, id: fresh.name, type: "rhizomorph" },
      }, { host: createHost(), dial: dialToJoin, signal: new AbortController().signal });
      await assert.rejects(asked, { code: "unavailable", message: /cannot create tokenreviews/ });
      joining = fresh.start();
      await fresh.logs(/Waiting to join.*API server is up/);
      for (const pod of servers) await pod.logs(/maintenance task failed.*forget departed nodes/);
      assert.ok(servers.every((it) => isMember(it, gone.name)));
    }
    await joining;
    await waitFor("the pod to be forgotten", () => !servers.some((it) => isMember(it, gone.name)));
    assert.ok(!(await audited(servers)).some((it) => it.node === fresh.name));
    await Promise.all([kept.delete(), fresh.delete()]);
  });
}

async function departures(step: Step, lab: JoinLab, servers: Pod[]): Promise<void> {
  await step("a killed worker is forgotten everywhere once its pod is gone", async () => {
    const [pod, witness] = [await lab.pod("worker-killed"), await lab.pod("worker-witness")];
    const { name } = pod;
    const path = `${pod.tokenPath}.json`;
    await Deno.writeTextFile(path, JSON.stringify({ mycnet: pod.config() }));
    await using child = startMycnet([...nodeArguments, "--config", path]);
    await Promise.all([started(child), witness.start()]);
    const all = [...servers, witness];
    const hasSpores = ({ node }: Pod) =>
      ["services", "node"].some((it) => node!.get(spores).table.about(`${it}/${name}`).length > 0);
    await waitFor(
      "all to know the pod",
      () => all.every((it) => isMember(it, name) && hasSpores(it)),
    );
    await child.kill();
    await waitFor("the pod to be dead", () => all.every((it) => stateOf(it, name) === "dead"));
    await afterSweep(lab, servers[0], "worker-sweep");
    assert.ok(all.every((it) => isMember(it, name)), "its container may still restart");
    assert.ok(servers.some((it) => isIssued(it, name)));

    await lab.setStatus(name, { phase: "Failed" }); // As after an eviction.
    await waitFor("the pod to leave the member list", () => !all.some((it) => isMember(it, name)));
    await waitFor(
      "its certificate to be forgotten",
      () => !servers.some((it) => isIssued(it, name)),
    );
    const isPeer = ({ node }: Pod) => node!.members().some((it) => it.id === name);
    await waitFor("the pod to be no peer", () => !all.some(isPeer));
    await waitFor("its spores to expire", () => !all.some(hasSpores));
    assert.ok(!servers.some((it) => it.log.some((line) => /removed from the cluster/.test(line))));
    await witness.delete();
  });

  await step("a worker enrols again if its certificate expired or a write was lost", async () => {
    const pod = await lab.pod("worker-again");
    const certificate = `nodes/${pod.name}/cert.pem`;
    await pod.start();
    const key = await pod.file(`nodes/${pod.name}/key.pem`);
    for (const lost of ["cluster.json", "ca.pem", "gossip.keyring"]) {
      await pod.stop();
      await Deno.remove(`${pod.stateDir}/${lost}`);
      await pod.start();
    }
    await pod.stop();
    await using old = await testAuthority([], { cluster: "mycnet" });
    await old.issue([{ id: pod.name, type: "rhizomorph" }], { aheadDays: -399 });
    await Deno.copyFile(`${old.stateDir}/${certificate}`, `${pod.stateDir}/${certificate}`);
    await pod.start();
    assert.equal(await pod.node!.client(echo).say("back", { timeout: "60s" }), "back");
    assert.equal(await pod.file(`nodes/${pod.name}/key.pem`), key);
    await pod.delete();
  });
}

async function lostVolumes(step: Step, lab: JoinLab, servers: Pod[]): Promise<void> {
  await step("the bootstrapping pod rejoins with an empty volume and a new address", async () => {
    const at = servers.findIndex(bootstrapped);
    const other = servers[(at + 1) % 3];
    await other.node!.store("kept", z.string()).set("key", "value", { timeout: "60s" });
    const { name } = servers[at];
    await servers[at].delete();
    await afterSweep(lab, other, "worker-sweep-2");
    assert.ok(isMember(other, name), "a pod that is being recreated is not gone");
    assert.ok((await groupOf(other)).voters.includes(name));
    const pod = servers[at] = await lab.sclerotium(at);
    await pod.start();
    await untilVoters(servers);
    assert.equal(await pod.node!.store("kept", z.string()).get("key", { timeout: "60s" }), "value");
    assert.ok(!bootstrapped(pod));
    await pod.node!.get(issuer).check();
  });

  await step("a removed worker cannot return, and the rotated gossip key is stored", async () => {
    const pod = await lab.pod("worker-removed");
    await pod.start();
    await waitFor("the pod to be a member", () => isMember(servers[0], pod.name));
    const stored = async () => JSON.parse(atob((await lab.data("secrets"))["gossip.keyring"]))[0];
    const before = await stored();
    await servers[0].node!.get(nodeRemoval).remove(pod.name, { unknown: true });
    await pod.stop();
    await Deno.remove(pod.stateDir, { recursive: true });
    await assert.rejects(pod.start(), { code: "permission_denied", message: /was removed/ });
    await waitFor("the new key in the Secret", async () => await stored() !== before);
  });

  await step("a sclerotium that is scaled away gives up its vote", async () => {
    const last = servers.pop()!;
    await lab.scale(2);
    await last.delete();
    await untilVoters(servers);
    await waitFor("the pod to leave the member list", () => {
      for (const { node, log } of servers) {
        const member = node!.membership!.member(last.name);
        assert.ok(member === undefined, `${JSON.stringify(member)}\n${log.slice(-20).join("\n")}`);
      }
      return true;
    });
  });
}

async function threeSclerotia(step: Step, server: KubeApiServer): Promise<void> {
  await using lab = await JoinLab.create(server, "main");
  const servers = [await lab.sclerotium(0), await lab.sclerotium(1), await lab.sclerotium(2)];
  for (const part of [firstStart, refusals, outages, departures, lostVolumes]) {
    await part(step, lab, servers);
  }
}

async function lostSecret(step: Step, server: KubeApiServer): Promise<void> {
  await using lab = await JoinLab.create(server, "lost");
  const first = await lab.sclerotium(0);
  await first.start({ join: { interval: "1h" } });
  await first.logs(bootstrapLine);
  const [secret, published] = [await lab.data("secrets"), await lab.data("configmaps")];

  await step("no second CA is created while a node runs or the CA is published", async () => {
    const second = await lab.sclerotium(1);
    await lab.setData("secrets", null);
    await lab.setData("configmaps", null);
    await second.givesUp(/none is created because a node is running/);
    await first.stop();
    await lab.setData("configmaps", published);
    await second.givesUp(/none is created because one is published/);
    assert.deepEqual(await lab.data("secrets"), {});

    await lab.setData("configmaps", null);
    await first.start(); // It publishes its CA again, and certifies the other.
    await second.start();
    assert.equal(await second.file("ca.pem"), published["ca.pem"]);
    await assert.rejects(second.node!.get(issuer).check(), { code: "unavailable" });
    const lacksKey = () => /has no root CA key/.test(JSON.stringify(first.node!.health()));
    await waitFor("health to name the missing key", lacksKey);
    await lab.setData("secrets", secret);
    await waitFor("health to recover", () => !lacksKey());
    await waitFor("an intermediate CA", () => second.node!.get(issuer).check());
    await second.delete();
  });

  await step("a sclerotium renews its intermediate CA from the Secret", async () => {
    const path = `nodes/${first.name}/intermediate.pem`;
    const before = await first.file(path);
    await first.stop();
    await first.start({ aheadMs: 500 * dayMs });
    await waitFor("the renewal", async () => await first.file(path) !== before);
  });

  await step("a pod with an empty volume bootstraps nothing, even if it is alone", async () => {
    await first.delete();
    const again = await lab.sclerotium(0);
    const node = await again.start();
    assert.equal(await again.file("ca.pem"), published["ca.pem"]);
    await waitFor(
      "the node to give up",
      () => /no Raft group was found/.test(JSON.stringify(node.health())),
    );
    assert.ok(!bootstrapped(again));
  });
}

async function foreignCa(step: Step, server: KubeApiServer): Promise<void> {
  await using lab = await JoinLab.create(server, "adopted");
  await using own = await testAuthority([`${accounts.sclerotia}-0`]);
  const old = await lab.sclerotium(0, own.stateDir);

  await step("a cluster with keys from `mycnet init` publishes its CA, and pods join", async () => {
    await old.start();
    const worker = await lab.pod("worker");
    assert.equal((await worker.start()).self.cluster, own.cluster);
    assert.deepEqual(await lab.data("secrets"), {});
    await worker.delete();
  });

  await step("a token is not sent to a server of another CA", async () => {
    await old.delete();
    await using other = await testAuthority(["stranger"]);
    const log: string[] = [];
    await using stranger = await startIssuer(other, "stranger", { log });
    await lab.endpoint("stranger", Number(stranger.addresses[0].split(":").at(-1)));
    const worker = await lab.pod("careful");
    await worker.givesUp(/the token was not sent/);
    assert.ok(!log.some((it) => it.includes("Join request rejected")));
  });
}

kubeTest("pods join a cluster with their service account tokens", kubeMissing(), async (t) => {
  await using server = await KubeApiServer.start();
  // The installations mostly wait, so they run side by side. Such steps cannot have sanitizers.
  const step: Step = (name, fn) =>
    t.step({ name, fn, sanitizeOps: false, sanitizeResources: false, sanitizeExit: false });
  await Promise.all([threeSclerotia, lostSecret, foreignCa].map((it) => it(step, server)));
});
