/**
 * Creates the cluster's root CA exactly once, and signs with it.
 *
 * Sclerotia that start together each make a root and try to store it by compare-and-swap. One wins,
 * and stores the random id of its volume with the root. Only that volume bootstraps Raft, so a node
 * that returns with an empty volume never does. No root is made while there is any sign of an
 * earlier one: an entry in the store, a published certificate, or a running node.
 */
import { isNodeId, type Principal } from "@mycnet/protocols/identity";
import { createPrivateKey } from "node:crypto";
import { jsonFields, jsonOr, MycnetError } from "../../../../core/mod.ts";
import { dateProblem } from "../../../shared/certificates/chain.ts";
import { authorityHash, parsePem } from "../../../shared/certificates/credentials.ts";
import { checkFormat } from "../../../shared/storage/formats.ts";
import {
  clusterJson,
  gossipKeyBytes,
  json,
  usualAuthorityDays,
  usualIntermediateDays,
} from "../authority.ts";
import type { IssuingHost, SigningAuthority } from "../certificates.ts";
import { generatePrivateKey, publicKeyOf } from "../keys.ts";
import type { RootFiles, TrustSource } from "./trust_source.ts";

const dayMs = 86_400_000;

/** The root CA, and what is stored with it. */
export interface Root {
  readonly authority: SigningAuthority;
  /** All CAs that the cluster trusts, in PEM. */
  readonly authorities: string;
  readonly cluster: string | undefined;
  readonly gossipKeys: readonly string[] | undefined;
  /** The id of the volume that bootstraps Raft. */
  readonly founder: string | undefined;
}

/** A sclerotium that needs the root. */
export interface Contender {
  readonly host: IssuingHost;
  readonly source: Pick<TrustSource, "places" | "root" | "authorities">;
  /** The name of the cluster, if this node creates it. */
  readonly cluster: string;
  /** The id of its volume. Undefined if the volume has belonged to a cluster: it creates none. */
  readonly volume: string | undefined;
  /** Says why a node may be running already; undefined if none is. */
  runningNode(): Promise<string | undefined>;
}

/**
 * Reads the root, or creates it if the cluster is new, and publishes its certificate.
 * @returns the published CAs, and the root unless its key is missing from the store.
 * @throws `unavailable` if there is neither, and a root must not be created.
 */
export async function establishRoot(
  contender: Contender,
  signal: AbortSignal,
): Promise<{ readonly authorities: string; readonly root: Root | undefined }> {
  const { source, host, cluster, volume } = contender;
  const { places } = source;
  // The store is written first, so it is read last: a published CA then implies a filled store.
  const published = await source.authorities(signal);
  let stored = await source.root(signal);
  if (published.value === "" && Object.keys(stored.value).length === 0) {
    const sign = volume === undefined
      ? "this node's volume belongs to a cluster"
      : await contender.runningNode();
    if (sign !== undefined) throw missingRoot(places, sign);
    await stored.replace({ ...await newRoot(cluster, host), founder: volume! });
    stored = await source.root(signal);
  }
  const root = parseRoot(stored.value, places.root, host.wallTime());
  if (root === undefined) {
    if (published.value !== "") return { authorities: published.value, root };
    throw missingRoot(places, "it is incomplete");
  }
  if (published.value === "") await published.replace(root.authorities);
  else if (!shareRoot(published.value, root.authority.certificate)) {
    throw new MycnetError(
      "unavailable",
      `${places.root} and ${places.authorities} hold different CAs`,
      {
        remedy: "Restore the one that was changed from a backup.",
      },
    );
  }
  return { authorities: root.authorities, root };
}

/** The error for a root store that has lost the root of an existing cluster. */
export function missingRoot(places: TrustSource["places"], sign: string): MycnetError {
  return new MycnetError(
    "unavailable",
    `${places.root} has no root CA, and none is created because ${sign}`,
    {
      remedy: `Restore ${places.root} from a backup, or start a sclerotium that has its volume. ` +
        `For a new cluster, stop all nodes, delete their volumes, and empty ${places.authorities} too.`,
    },
  );
}

async function newRoot(cluster: string, host: IssuingHost): Promise<RootFiles> {
  const { issueRoot } = await import("../certificates.ts");
  const privateKey = generatePrivateKey();
  const validityMs = usualAuthorityDays * dayMs;
  return {
    "ca.pem": await issueRoot({ cluster, privateKey, validityMs, host }),
    "ca.key": privateKey,
    "cluster.json": clusterJson(cluster),
    "gossip.keyring": json([host.randomBytes(gossipKeyBytes).toBase64()]),
  };
}

/**
 * Parses the root store. Returns undefined if the certificate or its key is missing.
 * @throws `identity_invalid`, `format_too_new`.
 */
export function parseRoot(files: RootFiles, place: string, nowMs: number): Root | undefined {
  const { "ca.pem": authorities, "ca.key": privateKey, founder } = files;
  const { version, cluster } = jsonFields(files["cluster.json"] ?? "");
  checkFormat("cluster.json", `cluster.json in ${place}`, version);
  if (authorities === undefined || privateKey === undefined) return undefined;
  const invalid = (problem: string) =>
    new MycnetError("identity_invalid", `${place}: ${problem}`, {
      remedy: "Store a valid ca.pem there, with its unencrypted ca.key.",
    });
  const own = parsePem(authorities, `ca.pem in ${place}`).find((it) => {
    try {
      return it.checkPrivateKey(createPrivateKey(privateKey));
    } catch {
      return false;
    }
  });
  if (own === undefined) throw invalid("ca.key is not the key of a certificate in ca.pem");
  const problem = dateProblem(own, nowMs);
  if (problem !== undefined) throw invalid(`the root CA ${problem}`);
  const keys = jsonOr(files["gossip.keyring"] ?? "", undefined);
  const hasKeys = Array.isArray(keys) && keys.length > 0 &&
    keys.every((it) => typeof it === "string");
  return {
    authority: { certificate: own.toString(), privateKey },
    authorities,
    cluster: isNodeId(cluster) ? cluster : undefined,
    gossipKeys: hasKeys ? keys : undefined,
    founder,
  };
}

/** Whether two PEM texts have a CA with the same key. A renewed root keeps its key. */
export function shareRoot(a: string, b: string): boolean {
  const [ours, theirs] = [a, b].map((it) => parsePem(it, "ca.pem").map(authorityHash));
  return ours.some((it) => theirs.includes(it));
}

/** Issues a sclerotium's intermediate CA for a key, in PEM. */
export async function issueIntermediateFor(
  { authority }: Root,
  node: { readonly principal: Principal; readonly removals: number },
  privateKey: string,
  host: IssuingHost,
): Promise<string> {
  const { issueIntermediate } = await import("../certificates.ts");
  const validityMs = usualIntermediateDays * dayMs;
  const publicKey = publicKeyOf(privateKey);
  return await issueIntermediate({ ...node, publicKey, authority, validityMs, host });
}
