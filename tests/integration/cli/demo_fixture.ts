/** Finds a demo's leftovers by its folder, whose path is on every child's command line. */
import assert from "node:assert/strict";
import { waitFor } from "../../harness/wait.ts";

/** The processes whose command line names a folder. */
export async function processesOf(folder: string): Promise<string[]> {
  const found: string[] = [];
  for await (const { name } of Deno.readDir("/proc")) {
    if (!/^\d+$/.test(name)) continue;
    const line = await Deno.readTextFile(`/proc/${name}/cmdline`).catch(() => "");
    if (line.includes(folder)) found.push(`${name} ${line.replaceAll("\0", " ")}`);
  }
  return found;
}

/** The folders of demos in a folder. */
export async function filesIn(folder: string): Promise<string[]> {
  return (await Array.fromAsync(Deno.readDir(folder))).map(({ name }) => name)
    .filter((it) => it.startsWith("mycnet-demo"));
}

/** Asserts that no process and no file of a demo remains. */
export async function assertNothingLeft(folder: string): Promise<void> {
  assert.deepEqual(await processesOf(folder), [], "a process was left behind");
  assert.deepEqual(await filesIn(folder), [], "a folder was left behind");
}

/** Waits until no process of the demo is left. */
export async function gone(folder: string): Promise<void> {
  const left = async () => (await processesOf(folder)).length + await holders(folder);
  await waitFor("the demo's processes to exit", left, (count) => count === 0);
}

/** How many processes still have the folder's demo as their temporary folder, by their environment. */
async function holders(folder: string): Promise<number> {
  let count = 0;
  for await (const { name } of Deno.readDir("/proc")) {
    if (!/^\d+$/.test(name) || name === String(Deno.pid)) continue;
    const environment = await Deno.readTextFile(`/proc/${name}/environ`).catch(() => "");
    if (environment.includes(`TMPDIR=${folder}`)) count++;
  }
  return count;
}
