/** Copies the state folder of running nodes. */
import { join } from "node:path";

/** Copies a folder, without the files that its nodes rename or delete meanwhile. */
export async function copyLiveState(from: string, to: string): Promise<void> {
  await Deno.mkdir(to, { recursive: true, mode: 0o700 });
  for await (const { name, isDirectory } of Deno.readDir(from)) {
    const copy = isDirectory ? copyLiveState : Deno.copyFile;
    await copy(join(from, name), join(to, name)).catch((error) => {
      if (!(error instanceof Deno.errors.NotFound)) throw error;
    });
  }
}
