// Restores files into a node whose disk is `<folder>/disk`. Each must fit, or change nothing.
import assert from "node:assert/strict";
import { z } from "zod";
import { createNode, defineSession, type Node } from "../../../mod.ts";
import { backups } from "../../../plugin.ts";
import { patienceMs } from "../../harness/wait.ts";

const [folder] = Deno.args;
const config = `${folder}/disk/mycnet.json`;
const photo = defineSession("photo", {
  version: 1,
  shards: 2,
  state: z.string(),
  methods: { set: { input: z.string(), output: z.void(), timeout: patienceMs } },
});

function hostOn(node: Node): Promise<void> {
  return node.host(photo, { create: () => "", set: (data, it) => void (it.state = data) })
    .whenReady();
}

async function mycnet(...args: string[]): Promise<string> {
  const main = new URL("../../../mod.ts", import.meta.url).pathname;
  const { code, stdout, stderr } = await new Deno.Command(Deno.execPath(), {
    args: ["run", "-qA", main, ...args, "--config", config],
  }).output();
  return `${new TextDecoder().decode(stdout)}${new TextDecoder().decode(stderr)}exit ${code}`;
}

/** Its rows of 1,100 bytes take next to nothing in the file. */
async function writeBackup(name: string, count: number): Promise<string> {
  await using source = await createNode({ log() {} });
  await hostOn(source);
  for (let from = 0; from < count; from += 500) {
    const keys = Array.from({ length: 500 }, (_, at) => `p${from + at}`);
    await Promise.all(keys.map((it) => source.session(photo, it).set("x".repeat(1100))));
  }
  await Deno.writeFile(`${folder}/${name}`, ReadableStream.from(source.get(backups).take()));
  return `${folder}/${name}`;
}

Deno.chdir(folder);
const large = await writeBackup("large.backup", 16_000);
const small = await writeBackup("small.backup", 1500);
const anyPort = { bindAddress: "127.0.0.1:0" };
const plugins = { "admin": anyPort, "swim": anyPort, "replication-log": { copies: 1 } };
await Deno.writeTextFile(config, JSON.stringify({ mycnet: { node: anyPort, plugins } }));
await mycnet("init", "--id", "a");
const node = await createNode({ config });
await hostOn(node);
await node.session(photo, "live").set("live");
await node.store("later", z.int()).set("key", 1);

assert.match(
  await mycnet("restore", large, "--overwrite", "--dry-run"),
  /disk space on "a" +failed +the backup does not fit.*it would replace: photo\.\nWould leave alone: the store later\..*would be refused\.\nexit 1/s,
);
assert.match(await mycnet("restore", large, "--overwrite"), /does not fit.*Nothing was changed/s);
assert.match(await mycnet("restore", small, "--overwrite", "--dry-run"), /go ahead\.\nexit 0/);
assert.equal(await node.sessions(photo).count(), 1);
assert.match(await mycnet("restore", small, "--overwrite"), /Left alone: the store later.*exit 0/s);
assert.equal(await node.sessions(photo).count(), 1500);
Deno.exit();
