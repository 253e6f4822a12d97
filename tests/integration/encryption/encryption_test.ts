// What a node keeps on disk, once a key is named: nothing secret in clear, whatever was there before and
// wherever the node was killed; and nothing lost.
import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import { createHost } from "../../../core/kernel/real_host.ts";
import { clusterPaths, nodePaths } from "../../../plugins/shared/storage/state_files.ts";
import { initCluster } from "../../../plugins/cluster/identity/authority.ts";
import { freePort } from "../../harness/ports.ts";
import { type Child, startDeno, startMycnet, tempFolder } from "../../harness/processes.ts";
import { nodePermissions } from "./permissions.ts";
import type { Role } from "./program.ts";

const program = fileURLToPath(new URL("program.ts", import.meta.url));
const key = (seed: number) => new Uint8Array(32).fill(seed).toBase64();

/** A cluster of two, `a` and `b`, that was made without a key, and the file in which keys are named. */
async function cluster() {
  const folder = await tempFolder();
  const stateDir = `${folder.path}/state`;
  const keyPath = `${folder.path}/mycnet.key`;
  await initCluster({ stateDir, nodes: [{ id: "a" }, { id: "b" }], host: createHost() });
  const ports = { a: `127.0.0.1:${freePort()}`, b: `127.0.0.1:${freePort()}` };
  return {
    stateDir,
    /**
     * Starts a node with these keys, the one that encrypts first.
     * @param by how they are named: default by a file, else among systemd's credentials or by themselves.
     */
    start(
      id: "a" | "b",
      keys: readonly string[],
      { text, by }: { text?: string; by?: "credentials" | "value" } = {},
    ): Child {
      const named = keys.join("\n");
      Deno.writeTextFileSync(keyPath, `${named}\n`);
      const other = id === "a" ? "b" : "a";
      const seeds = [{ id: other, address: ports[other] }];
      const role: Role = { id, stateDir, address: ports[id], seeds, text };
      const env = {
        MYCNET_STATE_KEY: by === "value" ? named : "",
        MYCNET_STATE_KEY_PATH: by === undefined && keys.length > 0 ? keyPath : "",
        CREDENTIALS_DIRECTORY: by === "credentials" ? folder.path : "",
      };
      return startDeno(["run", ...nodePermissions, program, JSON.stringify(role)], { env });
    },
    [Symbol.asyncDispose]: () => folder[Symbol.asyncDispose](),
  };
}

/** Every file of node `a` and of the cluster, with what is in it. */
function files(stateDir: string): Map<string, string> {
  const found = new Map<string, string>();
  for (const dir of [stateDir, `${stateDir}/nodes/a`, `${stateDir}/nodes/a/store`]) {
    for (const { name, isFile } of Deno.readDirSync(dir)) {
      const path = `${dir}/${name}`;
      if (isFile) found.set(path, new TextDecoder("latin1").decode(Deno.readFileSync(path)));
    }
  }
  return found;
}

/** Which of these texts stand in clear, and where. */
function inClear(stateDir: string, secrets: readonly string[]): string[] {
  return [...files(stateDir)].flatMap(([path, text]) =>
    secrets.filter((it) => text.includes(it)).map((it) => `${path}: ${it}`)
  );
}

/** What must not be read by whoever has the disk, besides messages. */
function secretsOf(stateDir: string): string[] {
  const { authorityKey, gossipKeyring } = clusterPaths(stateDir);
  const { privateKey, intermediateKey, adminToken } = nodePaths(stateDir, "a");
  const pem = (path: string) => Deno.readTextFileSync(path).split("\n")[1]!;
  return [
    ...[authorityKey, privateKey, intermediateKey].map(pem),
    JSON.parse(Deno.readTextFileSync(gossipKeyring))[0],
    Deno.readTextFileSync(adminToken).trim(),
  ];
}

Deno.test("a node that is given a key encrypts all that it has, and a missing or wrong one changes nothing", async () => {
  await using it = await cluster();
  const { stateDir } = it;
  const text = "the launch code is 0000";
  const secrets = [...secretsOf(stateDir), text];
  {
    await using a = it.start("a", [], { text });
    await a.event("kept");
    await a.kill();
  }
  const before = inClear(stateDir, secrets);
  assert(secrets.every((it) => before.some((place) => place.endsWith(it))), `${before}`);
  {
    await using a = it.start("a", [key(1)]);
    await a.event("ready");
    assert.deepEqual(inClear(stateDir, secrets), []);
    await a.kill();
  }
  assert.deepEqual(inClear(stateDir, secrets), []);
  const kept = files(stateDir);
  const refusals = [
    {
      keys: [],
      why: /key\.pem is encrypted, but no key is configured: MYCNET_STATE_KEY_PATH is not set/,
    },
    {
      keys: [key(2)],
      why: /key\.pem is encrypted with a key that is not in \S+\/mycnet\.key; its id is \w+/,
    },
  ];
  for (const { keys, why } of refusals) {
    await using a = it.start("a", keys);
    assert.notEqual((await a.ended()).code, 0);
    assert.match(a.stderr.join("\n"), why);
    for (const path of [...secretPathsOf(stateDir), `${stateDir}/nodes/a/delivery.db`]) {
      assert.equal(files(stateDir).get(path), kept.get(path), path);
    }
  }
  {
    await using a = it.start("a", [key(2), key(1)], { by: "credentials" });
    await a.event("ready");
    await a.kill();
  }
  await using a = it.start("a", [key(2)], { by: "value" });
  await a.event("ready");
  await using b = it.start("b", [key(2)]);
  assert.equal((await b.event<{ text: string }>("message")).text, text);
});

function secretPathsOf(stateDir: string): string[] {
  const { authorityKey, gossipKeyring } = clusterPaths(stateDir);
  const { privateKey, intermediateKey, adminToken } = nodePaths(stateDir, "a");
  return [authorityKey, gossipKeyring, privateKey, intermediateKey, adminToken];
}

Deno.test("wherever a node is killed while it changes its key, the next start goes on", async () => {
  await using it = await cluster();
  const { stateDir } = it;
  const text = "the launch code is 0000";
  const secrets = [...secretsOf(stateDir), text];
  {
    await using a = it.start("a", [], { text });
    await a.event("kept");
    await a.kill();
  }
  const keys: string[] = [];
  // Each start changes the key, and is killed at a later change of its folder than the one before.
  for (let change = 1; change <= 21; change += 5) {
    keys.unshift(key(change));
    using changes = Deno.watchFs([stateDir, `${stateDir}/nodes/a`], { recursive: false });
    await using a = it.start("a", keys);
    let seen = 0;
    for await (const { kind } of changes) {
      if (["create", "modify", "rename", "remove"].includes(kind) && ++seen >= change) break;
    }
    await a.kill();
  }
  {
    await using a = it.start("a", keys);
    await a.event("ready");
    assert.deepEqual(inClear(stateDir, secrets), []);
    await a.kill();
  }
  await using _a = it.start("a", keys.slice(0, 1));
  await using b = it.start("b", keys.slice(0, 1));
  assert.equal((await b.event<{ text: string }>("message")).text, text);
});

Deno.test("init with a key encrypts the root where no node runs, and makes nodes by it", async () => {
  await using it = await cluster();
  const { authorityKey, gossipKeyring } = clusterPaths(it.stateDir);
  const env = { MYCNET_STATE_KEY: key(1) };
  const args = [
    "init",
    "--id",
    "c",
    "--state-dir",
    it.stateDir,
    "--config",
    `${it.stateDir}/c.json`,
  ];
  await using init = startMycnet(args, { env });
  assert.equal((await init.ended()).code, 0, init.stderr.join("\n"));
  for (const path of [authorityKey, gossipKeyring, nodePaths(it.stateDir, "c").privateKey]) {
    assert.match(await Deno.readTextFile(path), /^mycnet-encrypted /, path);
  }
});
