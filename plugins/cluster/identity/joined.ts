/**
 * Writes the state folder of a machine that joins a cluster.
 *
 * The order of writes lets the same command resume after a crash at any step:
 *
 * 1. The joining key is written before any request, because the token is then bound to that key.
 * 2. The node's folder is created atomically.
 * 3. `cluster.json`, which marks the cluster as existing, is written last.
 * 4. The joining key's file is removed once the node is also configured.
 *
 * The token's id is stored with the node, so a machine that runs `mycnet join` at each boot joins
 * once.
 */
import { join } from "node:path";
import { isNodeId, isNodeType, type Principal } from "@mycnet/protocols/identity";
import type { JoinGrant, JoinToken } from "@mycnet/protocols/joining";
import { Removals } from "@mycnet/protocols/removals";
import { type Host, jsonFields, MycnetError } from "../../../core/mod.ts";
import {
  clusterPaths,
  entriesIn,
  folderMode,
  ignoreFolder,
  type NodePaths,
  nodePaths,
  publicMode,
  readSecret,
  readTextIfExists,
  writeFileAtomic,
  writeSecret,
} from "../../shared/storage/state_files.ts";
import {
  allWritten,
  clusterJson,
  json,
  lockFolder,
  type NodeFiles,
  nodeJson,
  placeNode,
  readClusterId,
} from "./authority.ts";
import type { IssuingHost } from "./certificates.ts";
import { namesIn, validUntil } from "../../shared/certificates/chain.ts";
import { authorityHash, parsePem } from "../../shared/certificates/credentials.ts";
import { checkFolderFormats } from "./folder_formats.ts";
import { generatePrivateKey } from "./keys.ts";
import { readRemoved } from "../../shared/node/removed_nodes.ts";

type JoiningHost = IssuingHost & Pick<Host, "log">;

/** A node whose certificate has expired, and that certificate in PEM. */
interface ExpiredNode {
  readonly id: string;
  readonly certificate: string;
}

/** A state folder that is locked for a join until disposed of. */
export interface JoiningFolder extends Disposable {
  /** The node that this machine already became with the token, if any. */
  readonly joined: Principal | undefined;
  /** The node that is there, if the join is to renew its expired certificate. */
  readonly expired: ExpiredNode | undefined;
  /** How many other nodes the folder already has. */
  readonly others: number;
  /** The key to request a certificate for, in PKCS#8 PEM. */
  readonly privateKey: string;
  /** Stores the grant. Afterwards `mycnet node` can start the node. */
  settle(grant: JoinGrant): Promise<void>;
  /** Marks the join as complete, so that it is not repeated. */
  finish(): Promise<void>;
  /** Undoes the preparation when the token was not used. A newly created folder is removed. */
  abandon(): Promise<void>;
}

/**
 * Prepares a state folder for joining with a token.
 * @param stateDir Created if it does not exist.
 * @param id The id to join as. An existing node with that id keeps its key and data, so a node
 * whose certificate expired while it was off can return.
 * @param existing The id of a node in the folder that is meant if the token finds none of its own,
 * such as the one that `mycnet init` created.
 * @throws {MycnetError} `already_exists` if the folder belongs to another cluster.
 */
export async function openJoiningFolder(
  stateDir: string,
  token: JoinToken,
  host: JoiningHost,
  id?: string,
  existing?: string,
): Promise<JoiningFolder> {
  const paths = clusterPaths(stateDir);
  const isNew = await Deno.stat(stateDir).then(() => false, () => true);
  await Deno.mkdir(paths.nodes, { recursive: true, mode: folderMode });
  const lock = await lockFolder(paths.lock);
  const remove = async () => {
    if (isNew) await Deno.remove(stateDir, { recursive: true }).catch(() => {});
  };
  try {
    await checkFolderFormats(stateDir, (await entriesIn(paths.nodes)).map(({ name }) => name));
    await ignoreFolder(stateDir);
    await checkCluster(stateDir, token);
    const name = token.id.toHex();
    const nodes = await nodesIn(paths.nodes);
    const { joined, expired } = await findOwnNode(stateDir, nodes, token, { id, existing }, host);
    id ??= expired?.id;
    const kept = await readSecret(paths.joiningKey);
    const own = id === undefined ? undefined : await readSecret(nodePaths(stateDir, id).privateKey);
    // A key from an earlier attempt takes precedence, because a token may be bound to it.
    const privateKey = kept ?? own ?? generatePrivateKey();
    if (kept === undefined && joined === undefined) {
      await writeSecret(paths.joiningKey, privateKey, host);
    }
    return {
      joined: kept === undefined ? joined : undefined,
      expired,
      others: nodes.filter((it) => it !== joined && it.id !== id).length,
      privateKey,
      async settle(grant) {
        const files = nodePaths(stateDir, grant.id);
        const present = await readSecret(files.privateKey);
        if (present !== undefined && present !== privateKey) {
          if (grant.id !== id) {
            throw new MycnetError("already_exists", `${files.dir} already exists`, {
              remedy:
                `To rejoin as that node, add --id ${grant.id}; the token remains valid for it. ` +
                "Otherwise join from another folder.",
            });
          }
          await writeSecret(files.privateKey, privateKey, host);
        }
        await storeGrant(stateDir, { ...grant, privateKey, token: name }, host);
      },
      finish: () => Deno.remove(paths.joiningKey),
      async abandon() {
        if (kept === undefined) await Deno.remove(paths.joiningKey);
        await remove();
      },
      [Symbol.dispose]: () => lock[Symbol.dispose](),
    };
  } catch (error) {
    await remove();
    lock[Symbol.dispose]();
    throw error;
  }
}

/** Everything that is written to a node's state folder. */
export interface StoredGrant extends Omit<JoinGrant, "seeds" | "seen">, NodeFiles {
  /** The id of the invitation that the node joined with, if any. */
  readonly token?: string;
}

/**
 * Writes a node's keys, and `cluster.json` last. After a crash at any point it can be repeated.
 * If the node's folder exists, `privateKey` must be the key in it.
 */
export async function storeGrant(
  stateDir: string,
  grant: StoredGrant,
  host: IssuingHost,
): Promise<void> {
  const { authorities, gossipKeys, token } = grant;
  const paths = clusterPaths(stateDir);
  const files = nodePaths(stateDir, grant.id);
  const write = (path: string, text: string) =>
    writeFileAtomic(path, text, publicMode, host.randomBytes(4).toHex());
  // Without `cluster.json`, an existing CA file is left over from an unfinished join.
  const needsAuthority = await readClusterId(stateDir) === undefined ||
    await readTextIfExists(paths.authority) === undefined;
  const isNew = await readTextIfExists(files.privateKey) === undefined;
  await allWritten([
    needsAuthority && write(paths.authority, authorities),
    // The gossip keys may have been rotated since this machine last got them.
    gossipKeys !== undefined && writeSecret(paths.gossipKeyring, json(gossipKeys), host),
    isNew && placeNode(stateDir, grant, grant, host),
  ]);
  if (!isNew) {
    if (grant.intermediate !== undefined && grant.intermediateKey !== undefined) {
      await writeSecret(files.intermediateKey, grant.intermediateKey, host);
      await write(files.intermediate, grant.intermediate);
    } else if (grant.type !== "sclerotia") {
      for (const path of [files.intermediateKey, files.intermediate]) {
        await Deno.remove(path).catch(() => {}); // Only a former full node has these files.
      }
    }
    await write(files.certificate, grant.certificate);
  }
  if (!isNew || token !== undefined) await write(files.node, nodeJson(grant, token));
  await write(paths.cluster, clusterJson(grant.cluster));
}

/** Finds the node that the token is for: one that need not join again, or one to renew. */
async function findOwnNode(
  stateDir: string,
  nodes: readonly (Principal & { readonly token?: unknown })[],
  token: JoinToken,
  { id, existing }: { readonly id: string | undefined; readonly existing: string | undefined },
  host: JoiningHost,
): Promise<{ joined?: Principal | undefined; expired?: ExpiredNode }> {
  const sameToken = nodes.find((it) => it.token === token.id.toHex());
  // Multi-use tokens get rotated, so a machine that has joined may boot with a newer one.
  const alike = nodes.filter((it) =>
    id === undefined ? it.token !== undefined && it.type === token.type : it.id === id
  );
  if (alike.length === 0 && id === undefined) {
    alike.push(...nodes.filter((it) => it.id === existing));
  }
  let joined = sameToken;
  for (const node of sameToken === undefined ? alike : [sameToken]) {
    const paths = nodePaths(stateDir, node.id);
    const certificate = await readTextIfExists(paths.certificate);
    if (certificate === undefined || (id ?? node.id) !== node.id) continue;
    const standing = await standingOf(certificate, paths, host);
    if (standing === "expired") return { expired: { id: node.id, certificate } };
    if (standing === "valid" && id === undefined) joined = node;
  }
  return { joined };
}

/** A node counts as valid if it only waits for its clock, or if its own CA can renew it. */
async function standingOf(
  certificate: string,
  paths: NodePaths,
  host: JoiningHost,
): Promise<"valid" | "expired" | "removed" | "damaged"> {
  const { removed } = await readRemoved(paths.removed, host);
  const intermediate = await readTextIfExists(paths.intermediate);
  const lasts = (pem: string) => validUntil(parsePem(pem, paths.dir)[0]) >= host.wallTime();
  try {
    const names = namesIn(parsePem(certificate, paths.certificate));
    if (new Removals(removed).refusal(names) !== undefined) return "removed";
    return lasts(certificate) || intermediate !== undefined && lasts(intermediate)
      ? "valid"
      : "expired";
  } catch {
    return "damaged"; // Joining by name replaces the file.
  }
}

/** @throws if the folder belongs to a different cluster than the token. */
async function checkCluster(stateDir: string, token: JoinToken): Promise<void> {
  const cluster = await readClusterId(stateDir);
  if (cluster === undefined) return;
  const { authority } = clusterPaths(stateDir);
  const trusted = parsePem(await readTextIfExists(authority) ?? "", authority);
  if (trusted.some((it) => authorityHash(it) === token.authority.toHex())) return;
  throw new MycnetError(
    "already_exists",
    `${stateDir} belongs to cluster "${cluster}", but the token is for a different cluster`,
    { remedy: "Join from another folder, or pass --state-dir." },
  );
}

/** Lists the nodes in a folder, with the token that each joined with. */
export async function nodesIn(
  folder: string,
): Promise<(Principal & { readonly token?: unknown })[]> {
  const found: (Principal & { readonly token?: unknown })[] = [];
  for (const { name } of await entriesIn(folder)) {
    const text = await readTextIfExists(join(folder, name, "node.json")).catch(() => undefined);
    if (text === undefined) continue;
    // A damaged file is reported when that node starts.
    const { id, type, cluster, token } = jsonFields(text);
    if (isNodeId(id) && isNodeType(type) && isNodeId(cluster)) {
      found.push({ id, type, cluster, token });
    }
  }
  return found;
}
