/** Reads and writes a file of state keys, one on each line. */
import { dirname } from "node:path";
import { type Host, readText } from "../../../core/mod.ts";
import { type KeyList, noKey, parseKeyList } from "../../../plugins/shared/storage/sealing.ts";
import {
  ignoreNotFound,
  privateMode,
  syncFolder,
  writeNew,
} from "../../../plugins/shared/storage/state_files.ts";

/** Returns the keys in a file, or undefined if it is missing or empty. @throws `config_invalid`. */
export async function readKeyFile(path: string): Promise<KeyList | undefined> {
  const text = await readText(path).catch(ignoreNotFound);
  return text?.trim() ? parseKeyList({ place: path, text }) : undefined;
}

/**
 * Durably replaces a key file. A new one is readable only by its owner. An existing one keeps its
 * owner, group and mode, since the node may run as another user than this command.
 */
export async function writeKeyFile(
  named: string,
  { keys, current }: KeyList,
  host: Pick<Host, "id">,
): Promise<void> {
  const lines = [
    current?.secret.toBase64() ?? noKey,
    ...keys.filter((it) => it.id !== current?.id).map((it) => it.secret.toBase64()),
  ];
  const path = await Deno.realPath(named).catch(ignoreNotFound) ?? named;
  const before = await Deno.stat(path).catch(ignoreNotFound);
  const temporary = `${path}.${host.id()}.tmp`;
  try {
    await writeNew(temporary, `${lines.join("\n")}\n`, privateMode);
    if (before !== undefined && Deno.build.os !== "windows") {
      await Deno.chown(temporary, before.uid, before.gid);
      await Deno.chmod(temporary, before.mode! & 0o777);
    }
    await Deno.rename(temporary, path);
  } catch (error) {
    await Deno.remove(temporary).catch(() => {});
    throw error;
  }
  await syncFolder(dirname(path));
}
