// Run by full_history_test.ts. A history and another file fill a disk to its last byte.
import assert from "node:assert/strict";
import { statfsSync } from "node:fs";
import { z } from "zod";
import { createNode, defineSession } from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";

const disk = `${Deno.args[0]}/disk`;
const config = `${Deno.args[0]}/deno.json`;
const anyPort = { bindAddress: "127.0.0.1:0" };
const plugins = { admin: anyPort, swim: false };
const node = { ...anyPort, stateDir: disk };
await Deno.writeTextFile(config, JSON.stringify({ mycnet: { node, plugins } }));

async function mycnet(...words: string[]): Promise<string> {
  const entry = new URL("../../../mod.ts", import.meta.url).pathname;
  const args = ["run", "-qA", entry, ...words, "--config", config];
  const { success, stdout, stderr } = await new Deno.Command(Deno.execPath(), { args }).output();
  const output = new TextDecoder().decode(stdout) + new TextDecoder().decode(stderr);
  assert.ok(success, output);
  return output;
}

function freeBytes(): number {
  const { bavail, bsize } = statfsSync(disk);
  return bavail * bsize;
}

const page = defineSession("page", {
  version: 1,
  shards: 2,
  history: "7d",
  state: z.object({ text: z.string() }),
  methods: { write: { input: z.string(), output: z.void() } },
});

await mycnet("init", "--id", "a");
await using host = await createNode({ config, log: () => {} });
await host.host(page, {
  create: () => ({ text: "" }),
  write: (text, { state }) => void (state.text = text),
}).whenReady();
const write = (version: number, options = {}) =>
  host.session(page, `${version % 4}`).write(`${version}`.padEnd(200_000, "x"), options);
for (let version = 0; version < 600; version++) await write(version);
const files = () => Array.from(Deno.readDirSync(`${disk}/nodes/a/store`), (it) => it.name);
await waitFor("the ballast", files, (it) => it.includes("history.ballast"));
await waitFor(
  "the ballast's size",
  () => Deno.stat(`${disk}/nodes/a/store/history.ballast`),
  (it) => {
    return it.size >= 32 * 2 ** 20;
  },
);

// Critical calls pass the reserve, so they use up what the journal has preallocated.
const reasons = () => host.health().reasons.join("; ");
for (let version = 600; !/disk is full/.test(reasons()); version++) {
  await Deno.writeFile(`${disk}/other`, new Uint8Array(freeBytes()), { append: true }).catch(
    () => {},
  );
  await write(version, { priority: "critical", timeout: "2s" }).catch(() => {});
}
assert.match(reasons(), /history of "page" takes about 1\d\d MB/);

await mycnet("sessions", "trim-history", "page", "--keep", "0s", "--yes");
await waitFor("the space to be released", freeBytes, (it) => it > 100e6);
await waitFor("a write", () => write(0).then(() => true));
assert.match(await mycnet("sessions", "consumers", "page"), /about \d+(\.\d)? (B|KiB|kB) a copy/);
