// Scripts as real processes, beside their project's node.
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { z } from "zod";
import { capability, providePlugin } from "../../../core/kernel/plugin.ts";
import { connect, createNode, defineSession } from "../../../mod.ts";
import { nodePaths } from "../../../plugins/shared/storage/state_files.ts";
import { type Declared, TestCluster } from "../../harness/cluster.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { freePort } from "../../harness/ports.ts";
import {
  nodeArguments,
  rootPath,
  startDeno,
  started,
  startMycnet,
  tempFolder,
} from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { echo } from "./definitions.ts";

const pathOf = (name: string) => fileURLToPath(new URL(name, import.meta.url));

async function createProject(declared: Declared = {}): Promise<TestCluster> {
  const project = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
  await project.declare("a", [], declared);
  await Deno.rename(project.configPath("a"), `${project.folder}/deno.json`);
  return project;
}

function startApp({ folder }: TestCluster, ...args: string[]) {
  return startMycnet([...nodeArguments, pathOf("app.ts"), ...args], { cwd: folder });
}

function startScript(cwd: string, name: string) {
  const args = ["run", "-A", "--config", `${rootPath}deno.json`, pathOf("script.ts"), name];
  return startDeno(args, { cwd });
}

async function runScript(cwd: string, name: string): Promise<string> {
  await using script = startScript(cwd, name);
  const { code } = await script.ended();
  return [code, ...script.stdout, ...script.stderr].join("; ");
}

const success = (name: string) => `0; said ${name}; sent ${name}; noted ${name}; ordered ${name}`;

clusterTest("scripts in a subfolder use the running node, several at once", async () => {
  await using project = await createProject({ plugins: { swim: {} } });
  // The flag overrides the address in the configuration.
  await using app = startApp(project, "--bind", `127.0.0.1:${freePort()}`);
  await started(app);
  const cwd = `${project.folder}/scripts`;
  await Deno.mkdir(cwd);
  const names = ["ada", "bob", "eve"];
  assert.deepEqual(await Promise.all(names.map((it) => runScript(cwd, it))), names.map(success));
  assert.deepEqual(readdirSync(`${project.stateDir}/nodes`), ["a"]);

  await using client = await connect({ cwd });
  assert.deepEqual([client.self.type, client.addresses], ["hyphae", []]);
  const running = client.plugins().map((it) => it.id);
  const unwanted = ["greeter", "admin", "http-gateway", "swim", "sockets"];
  assert.deepEqual(unwanted.filter((it) => running.includes(it)), []);
  await assert.rejects(createNode({ cwd, log() {} }), {
    message: /already running/,
    remedy: /connect\(\)/,
  });
});

clusterTest("a script that is killed does not stay a dead member of the cluster", async () => {
  await using project = await createProject();
  await using node = await createNode({ cwd: project.folder, log() {} });
  // The queue has no worker, so the script waits for its job.
  const called = Promise.withResolvers<void>();
  node.serve(echo, {
    say(text) {
      called.resolve();
      return text;
    },
  });
  await using script = startScript(project.folder, "ada");
  await called.promise;
  await script.kill();
  await waitFor("no members", () => node.members(), (it) => it.length === 0);
});

clusterTest("a script finds a node that has no admin endpoint and no certificate", async () => {
  const insecure = { insecure: true };
  const plugins = { admin: false, tls: false, tcp: insecure, identity: insecure };
  await using project = await createProject({ plugins });
  await using node = await createNode({ cwd: project.folder, log() {} });
  node.serve(echo, { say: (it) => it });
  await using client = await connect({ cwd: project.folder });
  assert.equal(await client.client(echo).say("hello"), "hello");
});

clusterTest("connect fails without a project, a running node or keys", async () => {
  await using empty = await tempFolder();
  assert.match(await runScript(empty.path, "ada"), /^1; .*no deno.json with a "mycnet" key/);

  await using project = await createProject();
  const cwd = project.folder;
  await assert.rejects(connect({ cwd }), { code: "unreachable", remedy: /mycnet node/ });
  await using app = startApp(project);
  await started(app);
  await app.kill(); // It leaves its admin address behind.
  await assert.rejects(connect({ cwd }), { code: "unreachable" });

  await Deno.remove(`${project.stateDir}/nodes/a/intermediate.key`);
  await assert.rejects(connect({ cwd }), { code: "identity_missing", remedy: /mycnet invite/ });
  await Deno.remove(project.stateDir, { recursive: true });
  await assert.rejects(connect({ cwd }), { code: "identity_missing", remedy: /mycnet init/ });
  await assert.rejects(connect({ cwdd: cwd } as never), { message: /cwdd.*cwd/ });
});

clusterTest(
  "only a script that asks for an operator's rights has them, and is audited",
  async () => {
    await using project = await createProject();
    const options = { cwd: project.folder, log() {} };
    const item = defineSession("item", {
      version: 1,
      shards: 2,
      history: "1h",
      state: z.object({ rank: z.int() }),
      methods: { touch: { input: z.void(), output: z.void() } },
      indexes: { byRank: { on: ["rank"] } },
    });
    await using node = await createNode(options);
    await node.host(item, { create: () => ({ rank: 0 }), touch() {} }).whenReady();
    await using plain = await connect(options);
    const refusal = { code: "permission_denied", remedy: /operator: true/ };
    const rows = [{ key: "a", state: { rank: 1 } }];
    await assert.rejects(plain.sessions(item).count(), refusal);
    await assert.rejects(plain.sessions(item).importMany(rows), refusal);

    await using script = await connect({ ...options, operator: true });
    const items = script.sessions(item);
    await items.importMany(rows);
    const { id } = await items.updateMany(
      { index: "byRank", where: { rank: 1 } },
      (it) => it.rank++,
    );
    assert.equal((await items.undo(id)).undone, 1);
    const delivered = Promise.withResolvers();
    await using _consumer = script.follow(item, "script", delivered.resolve);
    assert.deepEqual((await delivered.promise)[0].state, { rank: 1 });
    const line = new RegExp(`${script.id}.*changed sessions in bulk`);
    await waitFor(
      "the audit log",
      () => line.test(Deno.readTextFileSync(nodePaths(project.stateDir, "a").audit)),
    );
  },
);

clusterTest("a script is told to pass the project's own transport, and then uses it", async () => {
  const use = pathOf("stream_transport.ts");
  const stream = { use, config: { bindAddress: `127.0.0.1:${freePort()}` } };
  await using project = await createProject({ plugins: { tls: false, stream } });
  await using node = await createNode({ cwd: project.folder, log() {} });
  node.serve(echo, { say: (text) => text });
  const options = { cwd: project.folder, log() {} };
  const error = await connect(options).then(() => assert.fail("it connected"), (it) => it);
  assert.match(error.message, /does not load the project's own plugins \(.*"stream"/);
  assert.ok(error.remedy.includes(`"stream": { use: "${use}" }`), error.remedy);
  await using client = await connect({ ...options, plugins: { stream: { use } } });
  assert.equal(await client.client(echo).say("ada"), "ada");
});

clusterTest("a script's plugin with a built-in one's id leaves the client's settings", async () => {
  await using project = await createProject();
  await using _node = await createNode({ cwd: project.folder, log() {} });
  const own = providePlugin("own", capability("own"), {});
  const plugins = { admin: own, file: own };
  await using client = await connect({ cwd: project.folder, log() {}, plugins });
  assert.ok(!client.plugins().some(({ plugin }) => plugin === "admin"));
  assert.deepEqual(readdirSync(`${project.stateDir}/nodes`), ["a"]);
});
