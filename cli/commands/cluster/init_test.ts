import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { join } from "node:path";
import { isToken } from "../../../plugins/shared/http/token_files.ts";
import { cli, FakeIo, inFolder } from "../../fakes.ts";
import { exitCodes } from "../../mod.ts";

async function init(folder: string, ...args: string[]) {
  const io = new FakeIo();
  io.cwd = folder;
  return await cli(["init", ...args], io);
}

Deno.test("init makes a cluster, keys for their owner alone, and a deno.json that declares the node", async () => {
  await inFolder(async (folder) => {
    const { code, out, err } = await init(folder, "--cluster", "blue", "--id", "web-1");
    assert.equal(err, "");
    assert.equal(code, 0);
    assert.match(out, /^Created the cluster blue in \.mycnet\n/);
    assert.match(out, /\nweb-1 +sclerotia +\d{4}-\d\d-\d\d +new\n/);
    assert.match(
      out,
      /\nUpdated deno\.json\. Next:\n {2}mycnet node\nGossip uses the node's port plus 946\. .*keyring\.\n$/,
    );
    const text = await Deno.readTextFile(join(folder, "deno.json"));
    const { mycnet, links, imports } = JSON.parse(text);
    assert.deepEqual(mycnet, { node: { id: "web-1" } });
    // Run as a clone's mod.ts, it gives the project the imports for its first test.
    assert.ok(Deno.statSync(`${folder}/${links[0]}/testing.ts`).isFile);
    assert.deepEqual(Object.keys(imports), ["@mycnet/client", "@mycnet/runtime", "zod"]);
    const token = join(folder, ".mycnet/nodes/web-1/admin.token");
    assert.ok(isToken((await Deno.readTextFile(token)).trim()), "what admin takes for a token");
    assert.equal((await Deno.stat(token)).mode! & 0o777, 0o600);
    assert.equal(await Deno.readTextFile(join(folder, ".mycnet/.gitignore")), "*\n");
  });
});

Deno.test("a deno.json keeps its comments, order and indentation", async () => {
  await inFolder(async (folder) => {
    const path = join(folder, "deno.json");
    const before = '{\n\t// what we run\n\t"tasks": { "a": "b" }, // one\n\t"imports": {},\n}\n';
    await Deno.writeTextFile(path, before, { mode: 0o640 });
    assert.equal((await init(folder, "--id", "a")).code, 0);
    const after = await Deno.readTextFile(path);
    assert.ok(after.startsWith('{\n\t// what we run\n\t"tasks": { "a": "b" }, // one\n'), after);
    assert.match(after, /\n\t"mycnet": \{\n\t\t"node": \{\n\t\t\t"id": "a"\n/);
    assert.equal((await Deno.stat(path)).mode! & 0o777, 0o640);
  });
});

Deno.test("run again it adds a node, and what the file says of its own stays", async () => {
  await inFolder(async (folder) => {
    await init(folder, "--id", "a");
    const before = await Deno.readTextFile(join(folder, "deno.json"));
    const { out } = await init(folder, "--id", "b", "--type", "hyphae");
    assert.match(out, /^Extended the cluster/);
    assert.match(
      out,
      /\nNext:\n {2}mycnet node --id b --port-offset 1 --seed 127\.0\.0\.1:7000\nA node on its own machine/,
    );
    assert.equal(await Deno.readTextFile(join(folder, "deno.json")), before);
    const twice = await init(folder, "--id", "b");
    assert.equal(twice.code, exitCodes.failed);
    assert.match(twice.err, /already contains node "b"/);
    const renewed = await init(folder, "--id", "b", "--type", "hyphae", "--force");
    assert.match(renewed.out, /\nb +hyphae +\S+ +renewed\n/);
  });
});

Deno.test("a deno.json that declares nodes already is shared, and no id is written into it", async () => {
  await inFolder(async (folder) => {
    const path = join(folder, "deno.json");
    const shared = '{ "mycnet": { "plugins": { "static": { "seeds": ["a:7000"] } } } }\n';
    await Deno.writeTextFile(path, shared);
    assert.match((await init(folder, "--id", "a")).out, /\nNext:\n {2}mycnet node\n/);
    assert.match((await init(folder, "--id", "b")).out, /\nNext:\n {2}mycnet node --id b /);
    assert.equal(await Deno.readTextFile(path), shared);
  });
});

Deno.test("the commands that init suggests run the folder's application", async () => {
  await inFolder(async (folder) => {
    await Deno.writeTextFile(join(folder, "app.ts"), "export default () => {};");
    assert.match((await init(folder, "--nodes", "a,b")).out, /\n {2}mycnet node app\.ts --id b /);
  });
});

Deno.test("init makes the very node and cluster that the configuration declares", async () => {
  await inFolder(async (folder) => {
    const node = { cluster: "blue", id: "web", type: "rhizomorph" };
    await Deno.writeTextFile(join(folder, "deno.json"), JSON.stringify({ mycnet: { node } }));
    const { out, err } = await init(folder);
    assert.match(
      out,
      /^Created the cluster blue [^]*\nweb +rhizomorph[^]*\n {2}mycnet node\n/,
      err,
    );
  });
});

Deno.test("several nodes are issued at once, by a list or a count", async () => {
  await inFolder(async (folder) => {
    const list = await init(folder, "--nodes", "a:sclerotia, b:rhizomorph,c", "--json");
    const { nodes, config, created } = JSON.parse(list.out);
    assert.equal(created, true);
    assert.equal(config, join(folder, "deno.json"));
    assert.deepEqual(
      nodes.map((it: { id: string; type: string }) => `${it.id} ${it.type}`),
      ["a sclerotia", "b rhizomorph", "c sclerotia"],
    );
    const text = await Deno.readTextFile(join(folder, "deno.json"));
    assert.deepEqual(JSON.parse(text).mycnet, { node: {} });
    const count = await init(folder, "--nodes", "2", "--type", "hyphae");
    assert.match(count.out, /node-1 +hyphae[^]*node-2 +hyphae/);
    assert.match(count.out, /mycnet node --id node-1 --port-offset 3 --seed \S+:7000\n/);
  });
});

Deno.test("a count of nodes is bounded", async () => {
  await inFolder(async (folder) => {
    const { code, err } = await init(folder, "--nodes", "101");
    assert.equal(code, exitCodes.usage);
    assert.match(err, /--nodes 101: expected 1 to 100/);
  });
});

Deno.test("another state folder is written down relative to the file", async () => {
  await inFolder(async (folder) => {
    const args = ["--config", "conf/node.json", "--state-dir", "state", "--id", "a"];
    const { code, out } = await init(folder, ...args);
    assert.equal(code, 0);
    assert.match(out, /mycnet node --config conf\/node\.json\n/);
    const text = await Deno.readTextFile(join(folder, "conf/node.json"));
    assert.deepEqual(JSON.parse(text), { mycnet: { node: { id: "a", stateDir: "../state" } } });
    await Deno.stat(join(folder, "state/nodes/a/key.pem"));
    const again = await init(folder, "--config", "conf/node.json", "--id", "b");
    assert.equal(again.code, 0);
    await Deno.stat(join(folder, "state/nodes/b/key.pem"));
  });
});

Deno.test("a deno.json that cannot be read stops init before anything is made", async () => {
  await inFolder(async (folder) => {
    await Deno.writeTextFile(join(folder, "deno.json"), '{ "mycnet": ');
    const { code, err } = await init(folder, "--id", "a");
    assert.equal(code, exitCodes.failed);
    assert.match(err, /deno\.json:1:\d+/);
    await assert.rejects(Deno.stat(join(folder, ".mycnet")), Deno.errors.NotFound);
  });
});

Deno.test("an authority is renewed by itself, without making a node, and what to copy is told", async () => {
  await inFolder(async (folder) => {
    const nothing = await init(folder, "--renew-authority");
    assert.match(nothing.err, /contains no cluster to renew/);
    await init(folder, "--id", "a");
    const before = await Deno.readTextFile(join(folder, "deno.json"));
    const { code, out } = await init(folder, "--renew-authority");
    assert.equal(code, 0);
    assert.match(
      out,
      /^Renewed the root CA of the cluster \S+ until \d{4}-.*\nCopy \.mycnet\/ca\.pem /,
    );
    assert.equal(await Deno.readTextFile(join(folder, "deno.json")), before);
    const nodes = await Array.fromAsync(Deno.readDir(join(folder, ".mycnet/nodes")));
    assert.deepEqual(nodes.map(({ name }) => name), ["a"]);
  });
});

Deno.test("--advertise goes into the configuration and the certificate of one node", async () => {
  await inFolder(async (folder) => {
    const several = await init(folder, "--nodes", "2", "--advertise", "web.example.com:7000");
    assert.equal(several.code, exitCodes.usage);
    assert.match((await init(folder, "--advertise", "no-port")).err, /--advertise: "no-port"/);
    assert.match((await init(folder, "--advertise", "0.0.0.0:7000")).err, /names no machine/);

    assert.equal((await init(folder, "--id", "a", "--advertise", "web.example.com:7000")).code, 0);
    const { mycnet } = JSON.parse(await Deno.readTextFile(join(folder, "deno.json")));
    assert.deepEqual(mycnet.node, { id: "a", advertiseAddress: "web.example.com:7000" });
    const pem = await Deno.readTextFile(join(folder, ".mycnet/nodes/a/cert.pem"));
    assert.match(new X509Certificate(pem).subjectAltName!, /DNS:web\.example\.com/);
  });
});
