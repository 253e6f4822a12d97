/**
 * Persists the set of removed nodes, so that they stay excluded after a restart. The file also
 * holds the set's signature, which the node forwards.
 */
import { type CertifiedName, checkRemovals, type RemovedNode } from "@mycnet/protocols/removals";
import { compareClaims } from "@mycnet/protocols/claims";
import { X509Certificate } from "node:crypto";
import { type Host, type Identity, type Peers, type Proof, textOf } from "../../../core/mod.ts";
import { privateMode, readTextIfExists, writeFileAtomic } from "../storage/state_files.ts";
import { namesIn, unauthenticatedName } from "../certificates/chain.ts";
import { isRemovedId, type LastName } from "../certificates/last_names.ts";
import { parsePem } from "../certificates/credentials.ts";
import { checkFormat, formatVersions, isFormatTooNew } from "../storage/formats.ts";

/** Returns the nodes that this node's certificates name, itself first. */
export function ownNames({ self, credentials }: Identity): readonly CertifiedName[] {
  if (credentials === undefined) return [unauthenticatedName(self)];
  return namesIn(parsePem(credentials.certificate, "the certificate"));
}

/**
 * Compares this node's claim to its id with that of a signer that uses the same id. Returns a
 * negative number for the better claim, and 0 if the signer appears to be this machine.
 */
export function compareWithSigner(identity: Identity, { chain }: Proof): number {
  const [signer] = namesIn(chain.map((it) => new X509Certificate(it)));
  return signer === undefined ? 0 : compareClaims(ownNames(identity)[0]!, signer);
}

/** The capabilities that know whether a node was removed. */
interface RemovalSources {
  readonly identity: Identity;
  readonly peers: Peers;
  readonly lastNames: Iterable<LastName>;
}

/** True if a node was removed from the cluster, and no other has joined with its id. */
export function isRemovedNode(sources: RemovalSources, id: string): boolean {
  const { identity, peers, lastNames } = sources;
  return isRemovedId(identity.removals, lastNames, id) && peers.link(id) === undefined;
}

/** The set of removals as a full node signed it. */
export interface SignedRemovals {
  /** The signed bytes. */
  readonly body: Uint8Array;
  /** The full node's signature and certificate chain. */
  readonly proof: Proof;
}

/** The contents of the file. */
export interface KeptRemovals {
  readonly removed: readonly RemovedNode[];
  /** Absent if this node has no signature for the whole set. */
  readonly signed?: SignedRemovals | undefined;
  /** The latest gossip key rotation that this node has made. */
  readonly keyEpoch: number;
  /** True if this node has removed a node and still has to rotate the gossip key. */
  readonly owesKey?: boolean;
}

/**
 * Reads the file. A damaged one counts as empty, because other nodes resend its contents.
 * @throws `format_too_new`.
 */
export async function readRemoved(path: string, host: Pick<Host, "log">): Promise<KeptRemovals> {
  const none: KeptRemovals = { removed: [], keyEpoch: 0 };
  try {
    const text = await readTextIfExists(path);
    if (text === undefined) return none;
    const { version, removed, signed, keyEpoch, owesKey } = JSON.parse(text);
    checkFormat("removed.json", path, version);
    const checked = checkRemovals(removed);
    if (checked === undefined || !Number.isSafeInteger(keyEpoch)) {
      throw new Error("the file is corrupted");
    }
    const bytes = (it: string) => Uint8Array.fromBase64(it);
    return {
      removed: checked,
      keyEpoch,
      owesKey: owesKey === true,
      signed: signed && {
        body: bytes(signed.body),
        proof: { signature: bytes(signed.signature), chain: signed.chain.map(bytes) },
      },
    };
  } catch (error) {
    if (isFormatTooNew(error)) throw error;
    host.log.error("Failed to read the removal list; it will be fetched from other nodes", {
      path,
      error: textOf(error),
    });
    return none;
  }
}

/** Writes the file atomically. */
export async function writeRemoved(
  path: string,
  { removed, signed, keyEpoch, owesKey }: KeptRemovals,
  host: Pick<Host, "id">,
): Promise<void> {
  const text = (it: Uint8Array) => Uint8Array.from(it).toBase64();
  const value = {
    version: formatVersions["removed.json"],
    removed,
    keyEpoch,
    owesKey,
    signed: signed && {
      body: text(signed.body),
      signature: text(signed.proof.signature),
      chain: signed.proof.chain.map(text),
    },
  };
  await writeFileAtomic(path, `${JSON.stringify(value)}\n`, privateMode, host.id().slice(0, 8));
}
