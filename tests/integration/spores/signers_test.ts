/** Latent values whose writers' certificates end, with real certificates and files. */
import { decode, encode } from "@mycnet/protocols/codec";
import assert from "node:assert/strict";
import { z } from "zod";
import type { Node } from "../../../mod.ts";
import { spores } from "../../../plugin.ts";
import { validUntil } from "../../../plugins/shared/certificates/chain.ts";
import { SporeFiles } from "../../../plugins/spores/spore_files.ts";
import type { NodeSpores } from "../../../plugins/spores/spores.ts";
import { RecordCipher } from "../../../plugins/shared/storage/record_cipher.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { Machine } from "../../harness/machine.ts";
import { type TestAuthority, testAuthority } from "../../harness/test_ca.ts";
import { waitFor } from "../../harness/wait.ts";

const writer = { id: "job", type: "rhizomorph" } as const;
const plugins = {
  latent: { interval: 100 },
  raft: { bootstrap: true },
  primary: { interval: 100 },
};
const flagsOf = (node: Node) => node.store("flags", z.string(), { tier: "latent" });
const heldBy = (node: Node, subject = "flags/x") =>
  node.get(spores).table.tier("latent").get(`store/${subject}`)?.spore;

/** A full node with a value of a job that has ended, and a second CA for the same cluster. */
async function site(nodeDays?: number) {
  await using stack = new AsyncDisposableStack();
  const former = stack.use(await testAuthority(["hub"]));
  await former.issue([writer], { nodeDays });
  const next = stack.use(await testAuthority([]));
  await next.issue([{ id: "hub" }, { id: "new", type: "rhizomorph" }]);
  const hub = stack.use(await Machine.create(former, "hub"));
  const job = stack.use(await Machine.create(former, "job"));
  await hub.start([], 0, { plugins });
  await flagsOf(await job.start([hub])).set("x", "by the job");
  await job.node!.stop();
  return Object.assign(stack.move(), { former, next, hub, job });
}

async function trust(machine: Machine, ...all: readonly TestAuthority[]): Promise<void> {
  const roots = all.map((it) => Deno.readTextFileSync(`${it.stateDir}/ca.pem`));
  await Deno.writeTextFile(`${machine.stateDir}/ca.pem`, roots.join(""));
}

async function certify(machine: Machine, { stateDir }: TestAuthority): Promise<void> {
  const from = `${stateDir}/nodes/${machine.id}`;
  for (const { name } of Deno.readDirSync(from)) {
    await Deno.copyFile(`${from}/${name}`, `${machine.dir}/${name}`);
  }
}

for (const when of ["while it runs", "while it is off", "before it drops the former one"]) {
  clusterTest(`values outlive their CA if a full node gets another ${when}`, async () => {
    await using it = await site();
    const { hub, former, next } = it;
    const { clock } = heldBy(hub.node!)!;
    await waitFor("a primary spore", () => hub.node!.get(spores).table.tier("primary").size > 0);
    if (when === "while it is off") await hub.node!.stop();
    if (when === "before it drops the former one") await trust(hub, former, next);
    else await trust(hub, next);
    await certify(hub, next);
    if (when === "while it is off") await hub.start([], 0, { plugins });
    await waitFor("the adoption", () => heldBy(hub.node!)?.origin === "hub");
    assert.equal(heldBy(hub.node!)!.clock, clock);

    await trust(hub, next);
    await using fresh = await Machine.create(next, "new");
    const worker = await fresh.start([hub], 0, { plugins: { primary: plugins.primary } });
    await waitFor("the value", () => flagsOf(worker).get("x"), (it) => it === "by the job");
    await waitFor(
      "the primary tier",
      () => worker.get(spores).table.tier("primary").has("node/hub"),
    );
  });
}

clusterTest("a value is adopted in the last quarter of a short certificate", async () => {
  await using it = await site(1);
  const { hub, job } = it;
  const leftMs = validUntil((await job.chain())[0]) - Date.now();
  const signerAt = async (aheadMs: number) => {
    await hub.node!.stop();
    const node = await hub.start([], aheadMs, { plugins });
    await node.get(spores).loaded;
    return () => heldBy(node)?.origin;
  };
  const early = await signerAt(0);
  (hub.node!.get(spores) as NodeSpores).renew("gossip");
  assert.equal(early(), "job");
  await waitFor("the adoption", await signerAt(leftMs - 1_800_000), (origin) => origin === "hub");
});

clusterTest("a worker keeps its own writes when its certificate has expired", async () => {
  await using it = await site(1);
  const { hub, job, former } = it;
  await former.issue([writer], { renew: true });
  await certify(job, former);
  // By the worker's clock, the full node's copy has expired too.
  const worker = await job.start([hub], 2 * 86_400_000);
  assert.equal(await flagsOf(worker).get("x"), "by the job");
  assert.equal(heldBy(worker)!.origin, "job");
});

clusterTest("an adopted value of a worker sets no rules", async () => {
  await using it = await site();
  const { hub, job, next } = it;
  const { sign } = (await job.start([hub])).get(spores);
  const subject = "mycnet.routing/cart";
  const body = encode({ format: 1, rules: [] });
  const written = sign("latent", { kind: "store", subject, body });
  await job.node!.stop();
  await hub.node!.stop();
  // As if it had been killed before it could overwrite the value.
  const folder = { write: (name, bytes) => Deno.writeFile(`${hub.dir}/store/${name}`, bytes) };
  const files = new SporeFiles(folder, RecordCipher.of(createHost()));
  await files.replace([[written, Date.now()]]);
  await trust(hub, next);
  await certify(hub, next);
  const node = await hub.start([], 0, { plugins });
  await node.get(spores).loaded;
  assert.deepEqual(decode(heldBy(node, subject)!.body), { format: 1, rules: null });
});
