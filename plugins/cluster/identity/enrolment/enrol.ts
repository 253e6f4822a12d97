/**
 * Obtains a workload's keys before its node starts.
 *
 * A node with usable keys needs neither the platform nor the network. Any other node asks a
 * sclerotium. A new sclerotium asks too, to learn the current gossip keys and how often its id was
 * removed. It can fall back on the root store, since no other node runs at the cluster's first
 * start.
 */
import { claimOf } from "@mycnet/protocols/claims";
import type { NodeType } from "@mycnet/protocols/identity";
import type { JoinGrant } from "@mycnet/protocols/joining";
import { Removals } from "@mycnet/protocols/removals";
import { join } from "node:path";
import {
  backOff,
  codeOf,
  hasTrait,
  type Host,
  MycnetError,
  onAbort,
  parseDuration,
  partsOf,
  RateLimitedLogger,
  textOf,
} from "../../../../core/mod.ts";
import { dateProblem, namesIn, removalsOf } from "../../../shared/certificates/chain.ts";
import { parsePem } from "../../../shared/certificates/credentials.ts";
import { readRemoved } from "../../../shared/node/removed_nodes.ts";
import {
  clusterPaths,
  folderMode,
  ignoreNotFound,
  nodePaths,
  publicMode,
  readSecret,
  readTextIfExists,
  writeFileAtomic,
} from "../../../shared/storage/state_files.ts";
import { lockFolder, readClusterId, sweep } from "../authority.ts";
import { checkFolderFormats } from "../folder_formats.ts";
import { readIntermediate, usualNodeLife } from "../intermediate.ts";
import type { JoinDial } from "../join_conversation.ts";
import { type StoredGrant, storeGrant } from "../joined.ts";
import { generatePrivateKey, publicKeyOf } from "../keys.ts";
import { askIssuers, findRunningNode } from "./ask.ts";
import { establishRoot, issueIntermediateFor, missingRoot, type Root, shareRoot } from "./root.ts";
import { enrolmentTag } from "./slots.ts";
import type { TrustSource } from "./trust_source.ts";

/** The backoff between attempts. */
const backoff = { initial: 100, cap: 3000, least: 0.5 };

/** Options of {@linkcode enrol}. */
export interface EnrolOptions {
  readonly host: Host;
  readonly source: TrustSource;
  readonly dial: JoinDial;
  readonly stateDir: string;
  /** The values configured in `mycnet.node`. */
  readonly node: { readonly id?: string; readonly type?: NodeType; readonly cluster?: string };
  /** The name of a new cluster, unless `node` has one. */
  readonly defaultCluster: string;
  /** How long to wait for the platform and the sclerotia, in ms. */
  readonly timeoutMs: number;
  /** Aborts the wait. */
  readonly stop?: AbortSignal | undefined;
}

/** A node that is being enrolled, and what its state folder holds. */
interface Enrolment extends EnrolOptions {
  readonly id: string;
  readonly type: NodeType;
  readonly privateKey: string;
  /** The cluster that the folder belongs to, if any. */
  readonly cluster: string | undefined;
  /** The CAs that the folder trusts, if it belongs to a cluster. */
  readonly trusted: string | undefined;
  /** The volume's id. Set only for a sclerotium whose volume has never belonged to a cluster. */
  readonly volume: string | undefined;
  readonly signal: AbortSignal;
}

type Outcome = StoredGrant & { readonly bootstraps?: boolean };

/**
 * Ensures that the state folder has usable keys, and returns the node's id.
 * @throws `permission_denied`, `config_invalid`, or `timeout` with the last failure.
 */
export async function enrol(options: EnrolOptions): Promise<string> {
  const { host, source, stateDir, node } = options;
  const paths = clusterPaths(stateDir);
  const volumePath = join(stateDir, "volume.id");
  const id = node.id ?? (await source.claim()).id;
  const cluster = await readClusterId(stateDir);
  if (cluster !== undefined) {
    await checkFolderFormats(stateDir, [id]);
    await Deno.remove(volumePath).catch(() => {}); // Left by a crash just after enrolment.
    if (await hasUsableKeys(stateDir, id, host)) return id;
  }
  const claim = await source.claim();
  if (claim.id !== id) {
    const message = `node.id: is "${id}", but this node's credential is for "${claim.id}"`;
    throw new MycnetError("config_invalid", message, { remedy: "Remove node.id and --id." });
  }
  await Deno.mkdir(paths.nodes, { recursive: true, mode: folderMode });
  using _lock = await lockFolder(paths.lock);
  await sweep(stateDir);
  const type = node.type ?? claim.type;
  const isContender = type === "sclerotia" && cluster === undefined;
  const folder = {
    cluster,
    privateKey: await readSecret(nodePaths(stateDir, id).privateKey) ?? generatePrivateKey(),
    trusted: cluster === undefined ? undefined : await readTextIfExists(paths.authority),
    volume: isContender ? await keepVolumeId(volumePath, host) : undefined,
  };
  const obtain = type === "sclerotia" ? enrolSclerotium : enrolWorker;
  const grant = await persist(
    options,
    (signal) => obtain({ ...options, ...folder, id, type, signal }),
  );
  for (const expected of [node.cluster, cluster]) {
    if (expected === undefined || expected === grant.cluster) continue;
    const message = `node.cluster: is "${expected}", but the cluster is named "${grant.cluster}"`;
    throw new MycnetError("config_invalid", message, { remedy: "Correct node.cluster." });
  }
  // The mark is never written again once `cluster.json` exists, and Raft clears it.
  if (grant.bootstraps) await writeFileAtomic(paths.founder, id, publicMode, suffix(host));
  await storeGrant(stateDir, grant, host);
  if (isContender) await Deno.remove(volumePath).catch(ignoreNotFound);
  host.log.info("Enrolled this node", { node: id, type, bootstraps: grant.bootstraps === true });
  return id;
}

const suffix = (host: Host) => host.randomBytes(4).toHex();

/** Reads or creates the random id of this volume. It is on disk before any root can name it. */
async function keepVolumeId(path: string, host: Host): Promise<string> {
  const kept = await readTextIfExists(path);
  if (kept) return kept;
  const id = host.randomBytes(16).toHex();
  await writeFileAtomic(path, id, publicMode, suffix(host));
  return id;
}

/**
 * Whether the node can start with its current keys. @throws if its files show that it was removed.
 */
async function hasUsableKeys(stateDir: string, id: string, host: Host): Promise<boolean> {
  const files = nodePaths(stateDir, id);
  const paths = clusterPaths(stateDir);
  const [certificate, roots, gossipKeys, { removed }] = await Promise.all([
    readTextIfExists(files.certificate),
    readTextIfExists(paths.authority),
    readTextIfExists(paths.gossipKeyring),
    readRemoved(files.removed, host),
  ]);
  if (certificate === undefined || roots === undefined) return false;
  const chain = parsePem(certificate, files.certificate);
  const names = namesIn(chain);
  const removals = new Removals(removed);
  if (names.length > 0 && removals.isRemoved(names[0])) {
    throw new MycnetError("permission_denied", `the node "${id}" was removed from the cluster`, {
      remedy: "Delete this workload and its volume, so that a new one takes its place.",
    });
  }
  if (removals.refusal(names) !== undefined) return false;
  if (gossipKeys === undefined && names[0]?.type !== "hyphae") return false;
  if (chain.every((it) => dateProblem(it, host.wallTime()) === undefined)) return true;
  // The identity plugin renews an expired certificate with the node's own intermediate CA.
  return await readIntermediate(files, roots, host.wallTime()).then(() => true, () => false);
}

/** Retries an attempt until it succeeds, fails permanently, or times out. */
async function persist<T>(
  { host, timeoutMs, stop }: EnrolOptions,
  attempt: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const log = new RateLimitedLogger(host);
  const deadline = new AbortController();
  using _timer = host.after(timeoutMs, () => deadline.abort());
  stop?.throwIfAborted();
  using _stop = stop && onAbort(stop, () => deadline.abort());
  let last = { reason: "the first attempt did not finish", remedy: "Check the network." };
  for (let failures = 0; !deadline.signal.aborted; failures++) {
    try {
      return await attempt(deadline.signal);
    } catch (error) {
      if (hasTrait(error, "needsOperator")) throw error;
      if (deadline.signal.aborted) break;
      last = { reason: textOf(error), remedy: String(partsOf(error, "remedy").remedy ?? "") };
      // A few failures are normal while a cluster starts.
      log.say(failures < 8 ? "info" : "warn", "Waiting to join the cluster", last, last.reason);
    }
    await backOff(host, backoff, failures, deadline.signal);
  }
  stop?.throwIfAborted();
  const message = `could not join the cluster within ${timeoutMs} ms: ${last.reason}`;
  throw new MycnetError("timeout", message, last.remedy === "" ? {} : { remedy: last.remedy });
}

async function enrolWorker(enrolment: Enrolment): Promise<Outcome> {
  const { source, id, privateKey, signal } = enrolment;
  const reads = [source.authorities(signal), source.issuers(id, signal)] as const;
  await Promise.allSettled(reads); // So that the same failure is reported each time.
  const [{ value: authorities }, issuers] = await Promise.all(reads);
  if (authorities === "") {
    throw new MycnetError("unavailable", `${source.places.authorities} has no CA certificate yet`, {
      remedy: "The first sclerotium publishes it. If none does, read the logs of the sclerotia.",
    });
  }
  checkTrusted(enrolment, authorities);
  return { ...await ask(enrolment, issuers, authorities), privateKey };
}

async function enrolSclerotium(enrolment: Enrolment): Promise<Outcome> {
  const { host, source, id, privateKey, volume, signal } = enrolment;
  const cluster = enrolment.cluster ?? enrolment.node.cluster ?? enrolment.defaultCluster;
  const runningNode = async () => findRunningNode(await source.running(id, signal), enrolment);
  const contender = { host, source, cluster, volume, runningNode };
  const { authorities, root } = await establishRoot(contender, signal);
  checkTrusted(enrolment, authorities);
  const bootstraps = volume !== undefined && root?.founder === volume;
  let grant: JoinGrant | undefined;
  try {
    if (!bootstraps) grant = await ask(enrolment, await source.issuers(id, signal), authorities);
  } catch (error) {
    if (codeOf(error) !== "unavailable") throw error;
    if (root === undefined) {
      throw missingRoot(source.places, `one is published, and ${textOf(error)}`);
    }
    if (root.gossipKeys === undefined) throw error;
  }
  if (root === undefined) return { ...grant!, privateKey };
  const name = grant?.cluster ?? root.cluster ?? cluster;
  return { ...await issueFromRoot(enrolment, root, name, grant), bootstraps };
}

async function ask(
  enrolment: Enrolment,
  issuers: readonly string[],
  authorities: string,
): Promise<JoinGrant> {
  const { source, id, type, privateKey } = enrolment;
  const credential = await source.credential(); // It may have been rotated during the wait.
  const fields = { method: source.method, credential, id, type };
  return await askIssuers(issuers, authorities, { privateKey, fields }, enrolment);
}

/** Refuses to move a volume, with its data, into a cluster that has another CA. */
function checkTrusted({ source, stateDir, trusted }: Enrolment, authorities: string): void {
  if (trusted === undefined || shareRoot(trusted, authorities)) return;
  throw new MycnetError(
    "config_invalid",
    `${stateDir} belongs to a cluster with another CA than that in ${source.places.authorities}`,
    { remedy: "Restore the former CA, or delete this node's volume to join the new cluster." },
  );
}

/** Issues a sclerotium's certificate and intermediate CA. `grant` is a running node's answer. */
async function issueFromRoot(
  { host, source, stateDir, id, type, privateKey }: Enrolment,
  root: Root,
  cluster: string,
  grant: JoinGrant | undefined,
): Promise<StoredGrant> {
  const { issueNode } = await import("../certificates.ts");
  const known = grant?.certificate ?? await readTextIfExists(nodePaths(stateDir, id).certificate);
  const node = {
    principal: { cluster, type, id },
    removals: known === undefined ? 0 : removalsOf(parsePem(known, "the certificate")[0]),
  };
  const intermediateKey = generatePrivateKey();
  return {
    ...node.principal,
    authorities: root.authorities,
    gossipKeys: grant?.gossipKeys ?? root.gossipKeys,
    privateKey,
    certificate: await issueNode({
      ...node,
      publicKey: publicKeyOf(privateKey),
      authority: root.authority,
      validityMs: parseDuration(usualNodeLife),
      names: [],
      tags: { ...(await source.claim()).tags, [enrolmentTag]: source.method },
      claim: claimOf(host.wallTime(), true),
      host,
    }),
    intermediateKey,
    intermediate: await issueIntermediateFor(root, node, intermediateKey, host),
  };
}
