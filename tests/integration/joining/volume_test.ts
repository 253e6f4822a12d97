import assert from "node:assert/strict";
import { coordination } from "../../../core/contracts/coordination.ts";
import { issuer } from "../../../core/contracts/identity.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { createNode, type Node } from "../../../mod.ts";
import { VolumeSource } from "../../../plugins/cluster/identity/volume/source.ts";
import { freePort } from "../../harness/ports.ts";
import { tempFolder } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

/** Two empty volumes, and the configuration that three sclerotia on loopback share. */
async function volumes(path: string) {
  const [privateDir, sharedDir] = [`${path}/private`, `${path}/shared`];
  for (const dir of [privateDir, sharedDir]) await Deno.mkdir(dir);
  const seeds = [0, 1, 2].map(() => `127.0.0.1:${freePort()}`);
  return { seeds, privateDir, sharedDir, timeout: 90_000, forgetAfter: 500 };
}

Deno.test("containers form one cluster through shared volumes, and forget a worker", async () => {
  await using folder = await tempFolder();
  const config = await volumes(folder.path);
  const { seeds } = config;
  await using nodes = new AsyncDisposableStack();
  const log: string[] = [];
  const start = async (id: string, node: object, over: object = {}): Promise<Node> =>
    nodes.use(
      await createNode({
        config: false,
        log: (_level, message) => void log.push(message),
        node: { id, stateDir: `${folder.path}/${id}`, bindAddress: "127.0.0.1:0", ...node },
        plugins: {
          "volume-join": { ...config, ...over },
          "static": { seeds },
          "swim": { bindAddress: "127.0.0.1:0" },
          "admin": false,
          "http-gateway": false,
          "prometheus": false,
        },
      }),
    );
  const [worker, ...servers] = await Promise.all([
    start("worker", { type: "rhizomorph" }, { privateDir: `${folder.path}/not-mounted` }),
    ...seeds.map((bindAddress, n) => start(`s${n}`, { bindAddress })),
  ]);
  await waitFor("three voters", async () => (await worker.get(coordination).status()).spare === 1);
  assert.equal(log.filter((it) => it.startsWith("Bootstrapping")).length, 1);

  const stolen = `${folder.path}/other`;
  await Deno.mkdir(stolen);
  await Deno.copyFile(`${config.sharedDir}/ca.pem`, `${stolen}/ca.pem`);
  await Deno.writeTextFile(`${stolen}/join.secret`, "wrong");
  await assert.rejects(start("stranger", { type: "rhizomorph" }, { sharedDir: stolen }), {
    code: "permission_denied",
  });

  const knows = (node: Node) =>
    node.membership!.member("worker") !== undefined ||
    node.get(issuer).issued().some((it) => it.id === "worker");
  await waitFor(
    "the worker to be a member",
    () => servers.every((it) => it.membership!.member("worker")),
  );
  await worker.stop();
  await waitFor("the worker to be forgotten", () => !servers.some(knows));
});

Deno.test("the workers' secret makes no sclerotium, and a damaged root is not empty", async () => {
  await using folder = await tempFolder();
  const config = await volumes(folder.path);
  const host = createHost();
  const full = new VolumeSource(host, { id: "s", type: "sclerotia" }, config, "/");
  const worker = new VolumeSource(host, { id: "w", type: "rhizomorph" }, config, "/");
  const [first, second] = [await full.root(), await full.root()];
  const written = await Promise.all([
    first.replace({ founder: "1" }),
    second.replace({ founder: "2" }),
  ]);
  assert.deepEqual(written.toSorted(), [false, true]);

  const credential = await worker.credential();
  assert.equal((await full.verify({ credential, id: "w", type: "rhizomorph" })).id, "w");
  await assert.rejects(full.verify({ credential, id: "w", type: "sclerotia" }), {
    code: "permission_denied",
  });
  await Deno.remove(`${config.sharedDir}/join.secret`);
  await full.root();
  assert.notEqual(await worker.credential(), credential);

  await Deno.writeTextFile(full.places.root, "{");
  await assert.rejects(full.root(), /is corrupted/);
  await Deno.writeTextFile(full.places.root, '{"version":2}');
  await assert.rejects(full.root(), { code: "format_too_new" });
});
