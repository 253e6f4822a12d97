// Raft files, backups, spores and seed files with a state key, across releases.
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { tempFolder } from "../harness/processes.ts";
import { readFolders } from "./readers.ts";
import { Runtime } from "./runtimes.ts";
import { fixtureKey, stateFiles, unpackFixture } from "./state_fixtures.ts";

const newKey = new Uint8Array(32).fill(8).toBase64();
const withKeys = (...keys: string[]) => ({
  env: { MYCNET_STATE_KEY: keys.join("\n"), ENCRYPT_SEED: "1" },
});
const secretsOnly = { env: { MYCNET_STATE_KEY: newKey, MYCNET_STATE_SECRETS_ONLY: "1" } };

/** The files that show a stored key, a latent value or the spores of a seed file. */
async function readableFiles(folder: string): Promise<string[]> {
  return (await stateFiles(folder)).filter((name) => {
    const bytes = Buffer.from(Deno.readFileSync(`${folder}/${name}`));
    return ["in-snapshot", "in-journal", "green", '"spores":'].some((it) => bytes.includes(it));
  });
}

Deno.test("with a key, no stored value is readable in the state folder, seed files or a backup", async () => {
  await using folder = await tempFolder();
  await Runtime.current.run("write_state.ts", [folder.path], withKeys(fixtureKey));
  assert.deepEqual(await readableFiles(folder.path), []);
  const readings = [{ folder: folder.path, stateKey: fixtureKey }];
  const [contents] = await readFolders(Runtime.current, "state", readings, withKeys(fixtureKey));
  assert.deepEqual([contents.settings, contents.flags, contents.seedFile, contents.backup], [
    { "in-snapshot": "one", "in-journal": "two" },
    { colour: "green" },
    ["network", "node"],
    { "in-snapshot": "one" },
  ]);
});

Deno.test("a folder of release 2 is encrypted, gets a new key, and is decrypted again", async () => {
  await using folder = await tempFolder();
  const { path } = folder;
  await unpackFixture(2, "encrypted", path);
  const plain = await readableFiles(path);
  for (const kind of [".journal", ".snapshot", "/spores", "seed.json", ".1", ".at-a"]) {
    assert(plain.some((it) => it.endsWith(kind)), `${kind} in ${plain}`);
  }
  const open = async (options: { env: Record<string, string> }) => {
    const child = await Runtime.current.run("open_records.ts", [path], options);
    const { values } = await child.event<{ values: unknown }>("values");
    assert.deepEqual(values, ["one", "two", "green"]);
  };
  for (const keys of [[fixtureKey], [newKey, fixtureKey], [newKey]]) {
    await open(withKeys(...keys));
    assert.deepEqual(await readableFiles(path), ["coordination.backup"]);
  }
  await open(secretsOnly);
  assert((await readableFiles(path)).some((it) => it.endsWith("/spores")));
});
