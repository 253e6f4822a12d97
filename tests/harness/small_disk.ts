/** A disk that is really full: a small tmpfs, in a mount namespace of its own. */
import assert from "node:assert/strict";
import { tempFolder } from "./processes.ts";

/** True if this process may mount a disk of its own. */
export function canMount(): boolean {
  try {
    return new Deno.Command("unshare", { args: ["-rm", "true"] }).outputSync().success;
  } catch {
    return false;
  }
}

/** Runs a program, whose argument is a folder with a small tmpfs at `disk`. */
export async function runOnSmallDisk(program: string, megabytes: number): Promise<void> {
  await using folder = await tempFolder();
  const mount = `mount -t tmpfs -o size=${megabytes}m none "$0/disk"`;
  const script = `mkdir "$0/disk" && ${mount} && exec "$@" "$0"`;
  const args = ["-rm", "sh", "-c", script, folder.path, Deno.execPath(), "run", "-qA", program];
  const { success, stderr } = await new Deno.Command("unshare", { args }).output();
  assert.ok(success, new TextDecoder().decode(stderr).slice(-4000));
}
