/**
 * State folders written by each release, kept in state/ as one JSON file each. Git would drop their
 * file modes and ignored names, and journals are megabytes of zeros, so each file is stored with its
 * mode, gzipped.
 *
 * To add those of a release, which needs QEMU: `deno run -A tests/upgrade/state_fixtures.ts <release>`.
 */
import assert from "node:assert/strict";
import { dirname, join, relative } from "node:path";
import { readdir } from "node:fs/promises";
import { gunzipSync, gzipSync } from "node:zlib";
import { type ChildOptions, tempFolder } from "../harness/processes.ts";
import {
  hasHistory,
  hasIndexes,
  hasKeys,
  hasSafeguards,
  hasSessions,
  hasTables,
  hasWork,
  type Release,
  releases,
} from "./releases.ts";
import { Runtime } from "./runtimes.ts";

/** Whether a fixture's secrets and messages are encrypted. */
export type Variant = "plain" | "encrypted";

/** What a fixture holds. The program `write_<contents>.ts` writes it. */
export type Contents =
  | "state"
  | "sessions"
  | "work"
  | "indexes"
  | "history"
  | "tables"
  | "safeguards"
  | "keys";

/** The files of a fixture by their relative paths: an octal mode, and gzip in base64. */
type Archive = Record<string, { readonly mode: string; readonly gzip: string }>;

/** The key of the encrypted fixtures. It protects nothing. */
export const fixtureKey: string = new Uint8Array(32).fill(7).toBase64();

/** The variants that a release can write. */
export function variantsOf(release: Release): readonly Variant[] {
  return release === 1 ? ["plain"] : ["plain", "encrypted"];
}

/** Returns a variant's state key, or "". */
export function stateKeyOf(variant: Variant): string {
  return variant === "encrypted" ? fixtureKey : "";
}

/** How to run a program on a variant. */
export function optionsFor(variant: Variant): ChildOptions {
  return { env: { MYCNET_STATE_KEY: stateKeyOf(variant) } };
}

function archiveUrl(release: Release, variant: Variant, contents: Contents): URL {
  const suffix = contents === "state" ? "" : `-${contents}`;
  return new URL(`state/release${release}-${variant}${suffix}.json`, import.meta.url);
}

/** Writes a fixture's files into a folder. */
export async function unpackFixture(
  release: Release,
  variant: Variant,
  folder: string,
  contents: Contents = "state",
): Promise<void> {
  const archive: Archive = JSON.parse(
    await Deno.readTextFile(archiveUrl(release, variant, contents)),
  );
  for (const [name, { mode, gzip }] of Object.entries(archive)) {
    const path = join(folder, name);
    await Deno.mkdir(dirname(path), { recursive: true, mode: 0o700 });
    await Deno.writeFile(path, gunzipSync(Uint8Array.fromBase64(gzip)), {
      mode: parseInt(mode, 8),
    });
  }
}

/** The relative paths of a folder's files, sorted. Lock files are left out: they hold no state. */
export async function stateFiles(folder: string): Promise<string[]> {
  return (await readdir(folder, { recursive: true, withFileTypes: true }))
    .filter((it) => it.isFile() && !it.name.endsWith("lock"))
    .map((it) => relative(folder, join(it.parentPath, it.name))).sort();
}

/** Reads a file. A node's last addresses are replaced, since they belong to this machine. */
async function readPortable(path: string): Promise<Uint8Array> {
  if (!path.endsWith("last_addresses")) return await Deno.readFile(path);
  const stored = JSON.parse(await Deno.readTextFile(path));
  const portable = { ...stored, place: "elsewhere", addresses: ["nowhere://a:1"] };
  return new TextEncoder().encode(JSON.stringify(portable));
}

async function record(release: Release, contents: Contents): Promise<void> {
  await using runtime = await Runtime.of(release);
  for (const variant of variantsOf(release)) {
    await using folder = await tempFolder();
    if (contents !== "state") {
      await runtime.run("bootstrap.ts", [folder.path], optionsFor(variant));
    }
    await runtime.run(`write_${contents}.ts`, [folder.path], optionsFor(variant));
    const archive: Archive = {};
    for (const name of await stateFiles(folder.path)) {
      const path = join(folder.path, name);
      const bytes = await readPortable(path);
      const text = new TextDecoder().decode(bytes);
      assert(!text.includes("mycnet-test-"), `${name} holds a path of this machine`);
      const mode = ((await Deno.stat(path)).mode! & 0o777).toString(8);
      archive[name] = { mode, gzip: gzipSync(bytes, { level: 9 }).toString("base64") };
    }
    await Deno.writeTextFile(
      archiveUrl(release, variant, contents),
      `${JSON.stringify(archive, null, 2)}\n`,
    );
  }
}

if (import.meta.main) {
  const release = releases.find((it) => `${it}` === Deno.args[0]);
  assert(release !== undefined, `Name one of the releases: ${releases.join(", ")}`);
  await record(release, "state");
  if (hasSessions(release)) await record(release, "sessions");
  if (hasWork(release)) await record(release, "work");
  if (hasIndexes(release)) await record(release, "indexes");
  if (hasHistory(release)) await record(release, "history");
  if (hasTables(release)) await record(release, "tables");
  if (hasSafeguards(release)) await record(release, "safeguards");
  if (hasKeys(release)) await record(release, "keys");
}
