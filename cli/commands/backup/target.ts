/** Writes a backup or a saved region on this machine. */
import { resolve } from "node:path";
import { MycnetError } from "../../../core/mod.ts";
import type { FileType } from "../../../plugins/shared/backup/file.ts";
import { saveFile } from "../../../plugins/shared/backup/save.ts";
import type { CliIo } from "../../io.ts";

/** Writes a file, or standard output for `-`. */
export async function writeLocal(
  { cwd, stdout }: CliIo,
  file: string,
  parts: AsyncIterable<Uint8Array>,
  type: FileType,
): Promise<void> {
  if (file !== "-") return await saveFile(resolve(cwd, file), parts, `${Deno.pid}`, type);
  const { command, noun } = type;
  if (stdout.isTerminal || stdout.writeBytes === undefined) {
    throw new MycnetError(
      "usage",
      `${command} -: a ${noun} is binary, so redirect standard output`,
    );
  }
  for await (const part of parts) {
    stdout.writeBytes(part);
    if (!stdout.broken) continue;
    throw new MycnetError("unavailable", `standard output did not take the whole ${noun}`, {
      remedy: "Check the disk or the program that it goes to, and run the command again.",
    });
  }
}
