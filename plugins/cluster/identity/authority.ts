/**
 * Creates a cluster's CA and node certificates on this machine, for `mycnet init`.
 *
 * A state folder holds the cluster's root CA and one folder per node. It is changed under a file
 * lock, in a crash-safe order: the CA's files first, then `cluster.json`, which marks the cluster
 * as existing. Each node's folder is written under a temporary name and then renamed.
 *
 * No key is overwritten. A second call adds the new nodes, and `renew` and `renewAuthority` issue
 * new certificates for the same keys. A CA that is not currently valid issues nothing, since no
 * node would accept the result.
 */
import { createHash, createPrivateKey, type KeyObject, X509Certificate } from "node:crypto";
import { isAbsolute, join } from "node:path";
import {
  formatSpiffeId,
  isNodeId,
  isNodeType,
  type NodeType,
  type Principal,
} from "@mycnet/protocols/identity";
import { claimOf } from "@mycnet/protocols/claims";
import { jsonFields, MycnetError } from "../../../core/mod.ts";
import type { IssuingHost } from "./certificates.ts";
import {
  claimIn,
  dateProblem,
  tagsOf,
  tagsProblem,
  validUntil,
} from "../../shared/certificates/chain.ts";
import { parsePem } from "../../shared/certificates/credentials.ts";
import { checkFormat, formatVersions } from "../../shared/storage/formats.ts";
import {
  type ClusterPaths,
  clusterPaths,
  folderMode,
  nodePaths,
  nodePathsIn,
  privateMode,
  publicMode,
  readSecret,
  readTextIfExists,
  sealSecrets,
  writeFileAtomic,
  writeNew,
  writeSecret,
} from "../../shared/storage/state_files.ts";
import { checkFolderFormats } from "./folder_formats.ts";
import { ensureIntermediateKey } from "./intermediate_key.ts";
import { generatePrivateKey, publicKeyOf } from "./keys.ts";

/** A node to create an identity for. */
export interface NewNode {
  /** 1 to 63 characters from `a-z 0-9 . _ -`. */
  readonly id: string;
  /** Default: the current type when renewing, otherwise `"sclerotia"`. */
  readonly type?: NodeType | undefined;
  /**
   * DNS names and IP addresses for the certificate, besides `localhost` and loopback. Default:
   * none.
   */
  readonly names?: readonly string[];
  /**
   * Up to 16 tags that the certificate attests. Default: the current tags when renewing, otherwise
   * none.
   */
  readonly tags?: Readonly<Record<string, string>>;
}

/** Options of {@linkcode initCluster}. */
export interface InitOptions {
  /** The absolute path of the state folder. It is created if it does not exist. */
  readonly stateDir: string;
  /**
   * The cluster's id. Default: the folder's existing id, or `mycnet-` and eight random hex digits.
   */
  readonly cluster?: string;
  /** The nodes to create. May be empty. */
  readonly nodes: readonly NewNode[];
  /** The source of time and randomness. */
  readonly host: IssuingHost;
  /** How long a new root is valid, in days. Default 3650. */
  readonly authorityDays?: number;
  /** How long nodes' certificates are valid, in days. Default 365. */
  readonly nodeDays?: number;
  /** How long the intermediate CAs of full nodes are valid, in days. Default 1095. */
  readonly intermediateDays?: number;
  /**
   * Reissue the certificates of nodes that exist, keeping their keys and tokens. By default an
   * existing node is an error.
   */
  readonly renew?: boolean;
  /**
   * Reissue the root CA's certificate for the same key, valid for `authorityDays` from now.
   * Certificates that it issued stay valid under both the old and the new file. Default false.
   */
  readonly renewAuthority?: boolean;
}

/** A node that {@linkcode initCluster} created or renewed. */
export interface IssuedNode {
  readonly id: string;
  readonly type: NodeType;
  /** The node's folder. */
  readonly dir: string;
  readonly certPath: string;
  readonly keyPath: string;
  readonly adminTokenPath: string;
  /** When the certificate expires, in ms since the epoch. */
  readonly expiresAt: number;
  /** False if the node existed and only its certificate is new. */
  readonly created: boolean;
}

/** The result of {@linkcode initCluster}. */
export interface InitResult {
  readonly cluster: string;
  readonly stateDir: string;
  /** False if the cluster already existed. */
  readonly created: boolean;
  readonly caPath: string;
  /** SHA-256 of the root's certificate (DER), lower-case hexadecimal. */
  readonly caFingerprint: string;
  /**
   * When the root CA expires, in ms since the epoch. No certificate that it issues lasts longer.
   */
  readonly caExpiresAt: number;
  /** The path of the gossip keyring, which only its owner can read. */
  readonly gossipKeyringPath: string;
  readonly nodes: readonly IssuedNode[];
}

/** A node with all the fields of its certificate filled in. */
interface NodeToIssue extends Required<NewNode> {
  readonly claim: number;
}

const dayMs = 86_400_000;
/** How long a root is valid by default, in days. */
export const usualAuthorityDays = 3650;
/** How long an intermediate CA is valid by default, in days. */
export const usualIntermediateDays = 1095;
/** Maximum nodes created by one call. */
const maxNodes = 10_000;
/**
 * The `founder` file of a new cluster, until it has a full node. A folder that was put together from
 * an existing cluster's files lacks it, so its nodes never start an empty Raft group.
 */
const nextFullNode = "*";
/** Random bytes in an admin token; written in hexadecimal. */
const tokenBytes = 32;
/** Bytes of a gossip key: AES-256. */
export const gossipKeyBytes = 32;

/** The root CA of a state folder, in PEM. */
export interface Authority {
  readonly certificate: string;
  readonly privateKey: string;
  /** The other CAs in the same file, which the cluster also trusts. */
  readonly others: readonly string[];
}

/**
 * Creates a cluster in a state folder, or adds nodes to the one that is there.
 * @throws {MycnetError} `config_invalid` (a name), `already_exists` (a node, or another
 * cluster), `identity_missing` (the root's key is elsewhere), `identity_invalid` (a file is
 * damaged, the root's key is another's, or the root is not valid now).
 */
export async function initCluster(options: InitOptions): Promise<InitResult> {
  check(options);
  const { stateDir, host } = options;
  const paths = clusterPaths(stateDir);
  await Deno.mkdir(paths.nodes, { recursive: true, mode: folderMode });
  using _lock = await lockFolder(paths.lock);
  await checkFolderFormats(stateDir, options.nodes.map(({ id }) => id));
  await sweep(stateDir);
  // Done here because no node may ever start on the machine that keeps the root key.
  await sealSecrets([paths.authorityKey, paths.gossipKeyring], host);
  const existing = await readClusterId(stateDir);
  if (existing === undefined && options.renewAuthority) {
    throw new MycnetError("identity_missing", `${stateDir} contains no cluster to renew`, {
      remedy: "Run this where the cluster was created, or specify its state folder.",
    });
  }
  if (existing !== undefined && options.cluster !== undefined && options.cluster !== existing) {
    throw new MycnetError(
      "already_exists",
      `${stateDir} belongs to cluster "${existing}", not "${options.cluster}": use another ` +
        "state folder, or omit the cluster name to add nodes to the existing cluster",
    );
  }
  const known = new Map<string, boolean>();
  for (const { id } of options.nodes) {
    known.set(id, await readTextIfExists(nodePaths(stateDir, id).node) !== undefined);
    if (known.get(id) && !options.renew) {
      throw new MycnetError(
        "already_exists",
        `${stateDir} already contains node "${id}"`,
        {
          remedy: "Use --id to add another node, or --force to issue a new certificate for this " +
            "node's key.",
        },
      );
    }
  }
  const cluster = existing ?? options.cluster ?? `mycnet-${host.randomBytes(4).toHex()}`;
  if (existing === undefined) await createAuthority(paths, cluster, options);
  const authority = existing !== undefined && options.renewAuthority
    ? await renewRoot(paths, cluster, options)
    : await readAuthority(paths);
  const root = new X509Certificate(authority.certificate);
  checkDates(root, paths, host.wallTime());
  await keepGossipKey(paths, host);
  const nodes: IssuedNode[] = [];
  for (const node of options.nodes) {
    const renewed = known.get(node.id) === true;
    const issue = renewed ? renewNode : createNode;
    nodes.push(
      await issue(await completeNode(node, renewed, options), cluster, authority, options),
    );
  }
  await markFounder(paths, nodes.filter((it) => it.created), options);
  return {
    cluster,
    stateDir,
    created: existing === undefined,
    caPath: paths.authority,
    caFingerprint: createHash("sha256").update(root.raw).digest("hex"),
    caExpiresAt: validUntil(root),
    gossipKeyringPath: paths.gossipKeyring,
    nodes,
  };
}

function check(options: InitOptions): void {
  const { stateDir, cluster, nodes, authorityDays, intermediateDays, nodeDays } = options;
  const invalid = (message: string) => new MycnetError("config_invalid", message);
  const ids = "1 to 63 characters from a-z 0-9 . _ -";
  if (!isAbsolute(stateDir)) throw invalid(`stateDir: must be an absolute path, got ${stateDir}`);
  if (cluster !== undefined && !isNodeId(cluster)) {
    throw invalid(`cluster: must be ${ids}, got ${JSON.stringify(cluster)}`);
  }
  if (nodes.length > maxNodes) throw invalid(`nodes: at most ${maxNodes} can be created at a time`);
  const seen = new Set<string>();
  for (const { id, type, tags = {} } of nodes) {
    if (!isNodeId(id)) {
      throw invalid(`nodes: an id must be ${ids}, got ${JSON.stringify(id)}`);
    }
    if (type !== undefined && !isNodeType(type)) {
      throw invalid(`nodes.${id}: the type must be sclerotia, rhizomorph or hyphae, got ${type}`);
    }
    const problem = tagsProblem(tags);
    if (problem !== undefined) throw invalid(`nodes.${id}: ${problem}`);
    if (seen.has(id)) throw invalid(`nodes: "${id}" is listed twice`);
    seen.add(id);
  }
  for (const [field, days] of Object.entries({ authorityDays, intermediateDays, nodeDays })) {
    if (days !== undefined && !(days > 0 && days <= 36_500)) {
      throw invalid(`${field}: must be more than 0 and at most 36500 days, got ${days}`);
    }
  }
}

/**
 * Loaded lazily: the X.509 library takes longer to load than a node, which only reads certificates,
 * takes to start.
 */
const certificates = () => import("./certificates.ts");

/**
 * Locks a state folder against this and other processes. The lock is released even if the process
 * is killed.
 */
export async function lockFolder(path: string): Promise<Disposable> {
  const file = await Deno.open(path, { write: true, create: true, mode: privateMode });
  try {
    await file.lock(true);
  } catch (error) {
    file.close();
    throw error;
  }
  return file;
}

/** Removes the temporary files of an interrupted call. */
export async function sweep(stateDir: string): Promise<void> {
  const left: string[] = [];
  for await (const { name } of Deno.readDir(stateDir)) {
    if (/\.[0-9a-f]{8}\.tmp$/.test(name)) left.push(name);
  }
  for (const name of left) await Deno.remove(join(stateDir, name), { recursive: true });
}

/**
 * The id of a state folder's cluster, or undefined if it has none. @throws `identity_invalid` if
 * the file is damaged.
 */
export async function readClusterId(stateDir: string): Promise<string | undefined> {
  const paths = clusterPaths(stateDir);
  const text = await readTextIfExists(paths.cluster);
  if (text === undefined) return undefined;
  const { version, cluster } = jsonFields(text);
  checkFormat("cluster.json", paths.cluster, version);
  if (isNodeId(cluster)) return cluster;
  throw new MycnetError(
    "identity_invalid",
    `${paths.cluster} is corrupted: expected {"version": 1, "cluster": "<id>"}. Restore it, ` +
      "or delete the folder and start again",
  );
}

/**
 * Lets the first full node bootstrap the Raft group. If it starts on another machine, the mark stays
 * in this folder, and must not pass to a new node that replaces it under the same id.
 */
async function markFounder(
  paths: ClusterPaths,
  created: readonly IssuedNode[],
  { host }: InitOptions,
): Promise<void> {
  const marked = await readTextIfExists(paths.founder);
  const mark = (id: string): Promise<void> =>
    writeFileAtomic(paths.founder, id, publicMode, host.randomBytes(4).toHex());
  const first = created.find((it) => it.type === "sclerotia");
  if (marked === nextFullNode && first !== undefined) await mark(first.id);
  else if (created.some((it) => it.id === marked)) await mark("");
}

async function createAuthority(
  paths: ClusterPaths,
  cluster: string,
  { host, authorityDays = usualAuthorityDays }: InitOptions,
): Promise<void> {
  // A key without cluster.json is left by an interrupted first call, and has signed nothing. If
  // nodes exist, the key is in use and must not be replaced.
  for await (const entry of Deno.readDir(paths.nodes)) {
    throw new MycnetError(
      "identity_invalid",
      `${paths.cluster} is missing, but node "${entry.name}" exists: restore the file, or ` +
        "delete the folder and start again",
    );
  }
  const privateKey = generatePrivateKey();
  const { issueRoot } = await certificates();
  const certificate = await issueRoot({
    cluster,
    privateKey,
    validityMs: authorityDays * dayMs,
    host,
  });
  const suffix = host.randomBytes(4).toHex();
  await writeSecret(paths.authorityKey, privateKey, host);
  await writeFileAtomic(paths.authority, certificate, publicMode, suffix);
  await writeFileAtomic(paths.founder, nextFullNode, publicMode, suffix);
  await writeFileAtomic(paths.cluster, clusterJson(cluster), publicMode, suffix);
}

/**
 * Creates the gossip key if it is missing, as in a new cluster or one that predates gossip keys.
 */
async function keepGossipKey(paths: ClusterPaths, host: IssuingHost): Promise<void> {
  if (await readTextIfExists(paths.gossipKeyring) !== undefined) return;
  const key = host.randomBytes(gossipKeyBytes).toBase64();
  await writeSecret(paths.gossipKeyring, json([key]), host);
}

/**
 * Reads the root CA with its key. @throws `identity_missing` if a file is absent,
 * `identity_invalid`.
 */
export async function readAuthority(paths: ClusterPaths): Promise<Authority> {
  const certificate = await readTextIfExists(paths.authority);
  const privateKey = await readSecret(paths.authorityKey);
  if (certificate === undefined || privateKey === undefined) {
    throw new MycnetError(
      "identity_missing",
      `${certificate === undefined ? paths.authority : paths.authorityKey} is missing: issue ` +
        "node certificates where the cluster was created, or restore the file",
      {
        remedy:
          "Run this on the machine that has the root CA key, or copy the key here temporarily.",
      },
    );
  }
  const trusted = parsePem(certificate, paths.authority);
  const own = trusted.find((it) => keyMatches(it, privateKey, paths.authorityKey));
  if (own === undefined) {
    throw new MycnetError(
      "identity_invalid",
      `${paths.authorityKey} does not match the CA certificate in ${paths.authority}`,
      {
        remedy:
          "Restore both files from the same source, such as the machine where the cluster was " +
          "created.",
      },
    );
  }
  const others = trusted.filter((it) => it !== own).map((it) => it.toString());
  return { certificate: own.toString(), privateKey, others };
}

/**
 * Whether a private key matches a certificate. @throws `identity_invalid` if it cannot be parsed.
 */
function keyMatches(certificate: X509Certificate, privateKey: string, path: string): boolean {
  let key: KeyObject;
  try {
    key = createPrivateKey(privateKey);
  } catch (cause) {
    throw new MycnetError("identity_invalid", `${path}: no private key (PKCS#8 PEM) found`, {
      cause,
      remedy: "Restore the file on the machine where the cluster was created.",
    });
  }
  return certificate.checkPrivateKey(key);
}

/** @throws `identity_invalid` if the root CA is not currently valid. */
function checkDates(root: X509Certificate, { authority }: ClusterPaths, nowMs: number): void {
  const problem = dateProblem(root, nowMs);
  if (problem === undefined) return;
  throw new MycnetError(
    "identity_invalid",
    `the cluster's CA certificate (${authority}) ${problem}`,
    {
      remedy:
        "If the clock is correct, run `mycnet init --renew-authority` to reissue it for the same " +
        "key. Then copy the file to every machine and renew the node certificates with --force.",
    },
  );
}

/** Reissues the root CA's certificate for its existing key. */
async function renewRoot(
  paths: ClusterPaths,
  cluster: string,
  { host, authorityDays = usualAuthorityDays }: InitOptions,
): Promise<Authority> {
  const old = await readAuthority(paths);
  const { issueRoot } = await certificates();
  const certificate = await issueRoot({
    cluster,
    privateKey: old.privateKey,
    validityMs: authorityDays * dayMs,
    host,
  });
  const { subject } = new X509Certificate(old.certificate);
  if (new X509Certificate(certificate).subject !== subject) {
    throw new MycnetError(
      "identity_invalid",
      `the CA certificate in ${paths.authority} ("${subject}") was not created by \`mycnet ` +
        `init\``,
      { remedy: "Renew it where it was issued, and put the new certificate in that file." },
    );
  }
  const file = [certificate, ...old.others].map((it) => `${it.trim()}\n`).join("");
  await writeFileAtomic(paths.authority, file, publicMode, host.randomBytes(4).toHex());
  return { ...old, certificate };
}

/** Reads the type of an existing node. */
async function typeOf(stateDir: string, id: string): Promise<NodeType> {
  const path = nodePaths(stateDir, id).node;
  const { type } = jsonFields(await readTextIfExists(path) ?? "");
  if (isNodeType(type)) return type;
  throw new MycnetError(
    "identity_invalid",
    `${path} is corrupted: the node type is missing or invalid`,
    {
      remedy: "Run `mycnet init --id ID --type TYPE --force` to rewrite the file.",
    },
  );
}

/** Fills in a node's omitted fields, from its current certificate if it is being renewed. */
async function completeNode(
  { id, type, names = [], tags }: NewNode,
  renewed: boolean,
  { stateDir, host }: InitOptions,
): Promise<NodeToIssue> {
  const present = renewed ? await presentLeaf(stateDir, id) : undefined;
  return {
    id,
    names,
    type: type ?? (renewed ? await typeOf(stateDir, id) : "sclerotia"),
    tags: tags ?? (present === undefined ? {} : tagsOf(present)),
    claim: (present && claimIn(present)) ?? claimOf(host.wallTime(), true),
  };
}

/** The current certificate of an existing node, if the file exists. */
async function presentLeaf(stateDir: string, id: string): Promise<X509Certificate | undefined> {
  const path = nodePaths(stateDir, id).certificate;
  const text = await readTextIfExists(path);
  return text === undefined ? undefined : parsePem(text, path)[0];
}

/** Issues a certificate for a node's key, in PEM. */
async function issueFor(
  { id, type, names, tags, claim }: NodeToIssue,
  privateKey: string,
  cluster: string,
  authority: Authority,
  { host, nodeDays = 365 }: InitOptions,
): Promise<string> {
  const { issueNode } = await certificates();
  return await issueNode({
    principal: { cluster, type, id },
    publicKey: publicKeyOf(privateKey),
    authority,
    validityMs: nodeDays * dayMs,
    names,
    tags,
    claim,
    host,
  });
}

/** Issues a full node's intermediate CA from the root CA, in PEM. */
async function issueAuthorityFor(
  { id, type }: NodeToIssue,
  privateKey: string,
  cluster: string,
  authority: Authority,
  { host, intermediateDays = usualIntermediateDays }: InitOptions,
): Promise<string> {
  const { issueIntermediate } = await certificates();
  return await issueIntermediate({
    principal: { cluster, type, id },
    publicKey: publicKeyOf(privateKey),
    authority,
    validityMs: intermediateDays * dayMs,
    host,
  });
}

/**
 * Signs a full node's request for an intermediate CA, as created by `mycnet certs request`.
 * @returns The node's id and the CA certificate in PEM.
 * @throws {MycnetError} `invalid_argument` if the request is malformed or from another cluster, and
 * like {@linkcode initCluster} if the root CA cannot sign.
 */
export async function signRequest(
  stateDir: string,
  request: string,
  host: IssuingHost,
): Promise<{ readonly id: string; readonly certificate: string }> {
  await checkFolderFormats(stateDir, []);
  const paths = clusterPaths(stateDir);
  const authority = await readAuthority(paths);
  checkDates(new X509Certificate(authority.certificate), paths, host.wallTime());
  const { issueIntermediate, readRequest } = await certificates();
  const asked = await readRequest(request);
  const cluster = await readClusterId(stateDir);
  if (asked?.principal.type !== "sclerotia" || asked.principal.cluster !== cluster) {
    const whose = asked === undefined
      ? "it was not created by `mycnet certs request`"
      : `${formatSpiffeId(asked.principal)} is not a full node of cluster "${cluster}"`;
    throw new MycnetError("invalid_argument", `cannot sign the request: ${whose}`);
  }
  const validityMs = usualIntermediateDays * dayMs;
  const certificate = await issueIntermediate({ ...asked, authority, validityMs, host });
  return { id: asked.principal.id, certificate };
}

async function createNode(
  node: NodeToIssue,
  cluster: string,
  authority: Authority,
  options: InitOptions,
): Promise<IssuedNode> {
  const { id, type } = node;
  const { stateDir, host } = options;
  const privateKey = generatePrivateKey();
  const certificate = await issueFor(node, privateKey, cluster, authority, options);
  const key = generatePrivateKey();
  const files = type !== "sclerotia" ? { privateKey, certificate } : {
    privateKey,
    certificate,
    intermediateKey: key,
    intermediate: await issueAuthorityFor(node, key, cluster, authority, options),
  };
  await placeNode(stateDir, { cluster, type, id }, files, host);
  return issued(stateDir, id, type, certificate, true);
}

/** The keys and certificates in a node's folder, in PEM. */
export interface NodeFiles {
  readonly privateKey: string;
  readonly certificate: string;
  readonly intermediate?: string;
  readonly intermediateKey?: string;
}

/** Waits for concurrent writes, which share their flush to disk. Throws only once all have ended. */
export async function allWritten(writes: readonly (Promise<void> | false)[]): Promise<void> {
  await Promise.allSettled(writes);
  await Promise.all(writes);
}

/** Creates a node's folder atomically, by writing a temporary folder and renaming it. */
export async function placeNode(
  stateDir: string,
  { cluster, type, id }: Principal,
  { privateKey, certificate, intermediate, intermediateKey }: NodeFiles,
  host: IssuingHost,
): Promise<void> {
  const aside = nodePathsIn(join(stateDir, `${id}.${host.randomBytes(4).toHex()}.tmp`));
  await Deno.mkdir(aside.dir, { mode: folderMode });
  try {
    await allWritten([
      writeNew(aside.node, nodeJson({ id, type, cluster }), publicMode),
      writeSecret(aside.privateKey, privateKey, host),
      writeNew(aside.certificate, certificate, publicMode),
      intermediateKey !== undefined && writeSecret(aside.intermediateKey, intermediateKey, host),
      intermediate !== undefined && writeNew(aside.intermediate, intermediate, publicMode),
      writeSecret(aside.adminToken, `${host.randomBytes(tokenBytes).toHex()}\n`, host),
    ]);
    await Deno.rename(aside.dir, nodePaths(stateDir, id).dir);
  } catch (error) {
    await Deno.remove(aside.dir, { recursive: true }).catch(() => {});
    throw error;
  }
}

async function renewNode(
  node: NodeToIssue,
  cluster: string,
  authority: Authority,
  options: InitOptions,
): Promise<IssuedNode> {
  const { id, type } = node;
  const { stateDir, host } = options;
  const paths = nodePaths(stateDir, id);
  const privateKey = await readSecret(paths.privateKey);
  if (privateKey === undefined) {
    throw new MycnetError(
      "identity_missing",
      `${paths.privateKey} is missing: restore it, or delete ${paths.dir} and create the ` +
        "node again",
    );
  }
  const certificate = await issueFor(node, privateKey, cluster, authority, options);
  const suffix = host.randomBytes(4).toHex();
  if (type === "sclerotia") {
    const key = await ensureIntermediateKey(paths.intermediateKey, host);
    const intermediate = await issueAuthorityFor(node, key, cluster, authority, options);
    await writeFileAtomic(paths.intermediate, intermediate, publicMode, suffix);
  } else {
    // The node may have been a full node before.
    for (const path of [paths.intermediate, paths.intermediateKey]) {
      await Deno.remove(path).catch(() => {});
    }
  }
  await writeFileAtomic(paths.certificate, certificate, publicMode, suffix);
  await writeFileAtomic(paths.node, nodeJson({ id, type, cluster }), publicMode, suffix);
  return issued(stateDir, id, type, certificate, false);
}

function issued(
  stateDir: string,
  id: string,
  type: NodeType,
  certificate: string,
  created: boolean,
): IssuedNode {
  const paths = nodePaths(stateDir, id);
  return {
    id,
    type,
    dir: paths.dir,
    certPath: paths.certificate,
    keyPath: paths.privateKey,
    adminTokenPath: paths.adminToken,
    expiresAt: validUntil(new X509Certificate(certificate)),
    created,
  };
}

/** The contents of cluster.json. */
export function clusterJson(cluster: string): string {
  return json({ version: formatVersions["cluster.json"], cluster });
}

/** The contents of node.json. @param token the id of the invitation that the node joined with. */
export function nodeJson({ id, type, cluster }: Principal, token?: string): string {
  return json({ version: formatVersions["node.json"], id, type, cluster, token });
}

/** Formats a value like the JSON files of a state folder. */
export function json(value: unknown): string {
  return `${JSON.stringify(value, null, 2)}\n`;
}
