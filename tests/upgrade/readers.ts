/** Opens state folders with the programs `read_<contents>.ts`, many in one process. */
import assert from "node:assert/strict";
import { cp } from "node:fs/promises";
import { type ChildOptions, type TempFolder, tempFolder } from "../harness/processes.ts";
import { sharedFolder } from "../harness/shared_folder.ts";
import { patienceMs } from "../harness/wait.ts";
import type { Outcome, Reading } from "./programs/read_each.ts";
import { previousRelease, type Release } from "./releases.ts";
import { Runtime } from "./runtimes.ts";
import {
  type Contents,
  optionsFor,
  stateKeyOf,
  unpackFixture,
  type Variant,
  variantsOf,
} from "./state_fixtures.ts";

/** The fixtures of one kind, and what they must hold. */
export interface FixtureKind {
  readonly contents: Contents;
  readonly releases: readonly Release[];
  inFolder(release: Release): unknown;
  /** Absent if the fixtures have no file `<contents>.backup`. */
  readonly inBackup?: unknown;
}

interface Case {
  readonly name: string;
  readonly reading: Reading;
  readonly expected: unknown;
}

async function outcomesOf(
  runtime: Runtime,
  contents: Contents,
  readings: readonly Reading[],
  options: ChildOptions = {},
): Promise<Outcome[]> {
  const child = await runtime.run(`read_${contents}.ts`, [JSON.stringify(readings)], {
    patienceMs: readings.length * patienceMs,
    ...options,
  });
  const { outcomes } = await child.event<{ outcomes: Outcome[] }>("read");
  if (outcomes.some((it) => it.error !== undefined)) console.error(child.stderr.join("\n"));
  return outcomes;
}

function contentsIn({ contents, error }: Outcome): unknown {
  if (error !== undefined) throw new Error(error);
  return contents;
}

/** Returns what a runtime finds in each of some folders. @throws if one cannot be read. */
export async function readFolders(
  runtime: Runtime,
  contents: Contents,
  readings: readonly Reading[],
  options?: ChildOptions,
): Promise<unknown[]> {
  return (await outcomesOf(runtime, contents, readings, options)).map(contentsIn);
}

/** Returns what a runtime finds in one folder. */
export async function readFolder(
  runtime: Runtime,
  contents: Contents,
  folder: string,
  variant: Variant = "plain",
): Promise<unknown> {
  const [found] = await readFolders(runtime, contents, [{ folder, stateKey: stateKeyOf(variant) }]);
  return found;
}

/** To save time, one variant's backup stands for an old release. */
function isRestored(release: Release, variant: Variant): boolean {
  return release === previousRelease || variant === "encrypted";
}

/** Opens all fixtures of a kind with the current code, and checks each in a step of its own. */
export async function assertFixturesOpen(t: Deno.TestContext, kind: FixtureKind): Promise<void> {
  await using root = await tempFolder();
  const cases: Case[] = [];
  for (const release of kind.releases) {
    for (const variant of variantsOf(release)) {
      const folder = `${root.path}/${release}-${variant}`;
      const stateKey = stateKeyOf(variant);
      await unpackFixture(release, variant, folder, kind.contents);
      cases.push({
        name: `the ${variant} state folder of release ${release}`,
        reading: { folder, stateKey },
        expected: kind.inFolder(release),
      });
      if (kind.inBackup === undefined || !isRestored(release, variant)) continue;
      const target = `${folder}-new`;
      await Deno.mkdir(target);
      cases.push({
        name: `the ${variant} backup of release ${release}`,
        reading: { folder: target, stateKey, backup: `${folder}/${kind.contents}.backup` },
        expected: kind.inBackup,
      });
    }
  }
  const outcomes = await outcomesOf(Runtime.current, kind.contents, cases.map((it) => it.reading));
  for (const [at, { name, expected }] of cases.entries()) {
    await t.step(name, () => assert.deepEqual(contentsIn(outcomes[at]), expected));
  }
}

/** Returns a folder that the current code has filled in a cluster that can still roll back. */
export async function writeUnfinalized(
  contents: Contents,
  variant: Variant = "plain",
  options: ChildOptions = {},
): Promise<TempFolder> {
  await using empty = await sharedFolder(`previous-${variant}-cluster`, async (path) => {
    await using previous = await Runtime.of(previousRelease);
    await previous.run("bootstrap.ts", [path], optionsFor(variant));
  });
  await using stack = new AsyncDisposableStack();
  const { path } = stack.use(await tempFolder());
  await cp(empty.path, path, { recursive: true });
  await Runtime.current.run(`write_${contents}.ts`, [path], { ...optionsFor(variant), ...options });
  const owned = stack.move();
  return { path, [Symbol.asyncDispose]: () => owned.disposeAsync() };
}
