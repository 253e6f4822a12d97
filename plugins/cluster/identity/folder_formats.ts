/** Refuses a state folder that a newer release wrote, before anything in it is changed. */
import { checkFormat, type Format } from "../../shared/storage/formats.ts";
import { jsonFields } from "../../../core/mod.ts";
import {
  checkSecretFormat,
  clusterPaths,
  nodePaths,
  readTextIfExists,
  secretPaths,
} from "../../shared/storage/state_files.ts";

/**
 * Checks the cluster's files and those of some nodes. The versions of cluster.json and node.json also
 * cover the files next to them that have none, such as certificates and `generation`.
 * @throws `format_too_new`. Missing, unreadable and damaged files are left to their readers.
 */
export async function checkFolderFormats(stateDir: string, ids: readonly string[]): Promise<void> {
  const { cluster, authorityKey, gossipKeyring } = clusterPaths(stateDir);
  await checkJsonFile("cluster.json", cluster);
  await checkJsonFile("gossip.keyring", gossipKeyring);
  for (const id of ids) {
    await checkJsonFile("node.json", nodePaths(stateDir, id).node);
    await checkJsonFile("removed.json", nodePaths(stateDir, id).removed);
  }
  const secrets = [authorityKey, gossipKeyring, ...ids.flatMap((id) => secretPaths(stateDir, id))];
  for (const path of new Set(secrets)) checkSecretFormat(path, await textOrEmpty(path));
}

async function checkJsonFile(format: Format, path: string): Promise<void> {
  checkFormat(format, path, jsonFields(await textOrEmpty(path)).version);
}

async function textOrEmpty(path: string): Promise<string> {
  return await readTextIfExists(path).catch(() => undefined) ?? "";
}
