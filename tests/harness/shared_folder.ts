/** Folders that are costly to fill, such as a built package, and that the tests of a run share. */
import { existsSync } from "node:fs";
import { mkdir, rm } from "node:fs/promises";
import { type TempFolder, tempFolder } from "./processes.ts";

/**
 * Returns the folder of that name. The first test to ask fills it, while the others wait. Outside
 * the test runner, each caller gets its own.
 */
export async function sharedFolder(
  name: string,
  fill: (path: string) => Promise<void>,
): Promise<TempFolder> {
  await using stack = new AsyncDisposableStack();
  const parent = Deno.env.get("MYCNET_TEST_SHARED") ?? stack.use(await tempFolder()).path;
  const path = `${parent}/${name}`;
  using lock = await Deno.open(`${path}.lock`, { create: true, write: true });
  await lock.lock(true);
  if (!existsSync(`${path}.filled`)) {
    await rm(path, { recursive: true, force: true }); // What a failed attempt has left.
    await mkdir(path);
    await fill(path);
    await Deno.writeTextFile(`${path}.filled`, "");
  }
  const owned = stack.move();
  return { path, [Symbol.asyncDispose]: () => owned.disposeAsync() };
}
