/**
 * Maintains the platform's copies of the CA from a running sclerotium.
 *
 * It publishes the CA again if that was emptied, keeps the stored gossip keys current, and renews
 * the node's intermediate CA from the stored root key, which is on no node's disk.
 */
import type { HealthReport, Host, Identity } from "../../../../core/mod.ts";
import { removalsOf, validFrom, validUntil } from "../../../shared/certificates/chain.ts";
import { parsePem } from "../../../shared/certificates/credentials.ts";
import {
  type NodePaths,
  publicMode,
  readTextIfExists,
  writeFileAtomic,
} from "../../../shared/storage/state_files.ts";
import { json } from "../authority.ts";
import { ensureIntermediateKey } from "../intermediate_key.ts";
import { issueIntermediateFor, parseRoot, type Root, shareRoot } from "./root.ts";
import type { TrustSource } from "./trust_source.ts";

/**
 * The fraction of its lifetime after which the intermediate CA is renewed. This is earlier than the
 * `certificates` plugin tries.
 */
const renewalShare = 0.4;

export interface RootKeeperDependencies {
  readonly host: Host;
  readonly source: Pick<TrustSource, "places" | "root" | "authorities">;
  readonly identity: Pick<Identity, "self" | "credentials">;
  readonly files: Pick<NodePaths, "intermediate" | "intermediateKey">;
  /** True if the operator keeps the root key elsewhere. */
  readonly isRootOffline?: boolean | undefined;
  /** The gossip keys; undefined while this node cannot tell that they are the cluster's. */
  gossipKeys(): readonly string[] | undefined;
}

/** Keeps the root store and the published CA in step with a running cluster. */
export class RootKeeper {
  readonly #dependencies: RootKeeperDependencies;
  /** The store that holds another cluster's CA, if any. */
  #foreign: string | undefined;
  #hadRoot = true;

  constructor(dependencies: RootKeeperDependencies) {
    this.#dependencies = dependencies;
  }

  health(): HealthReport {
    const { source, isRootOffline } = this.#dependencies;
    if (this.#foreign === undefined) {
      if (this.#hadRoot || isRootOffline) return { status: "healthy" };
      const reason = `${source.places.root} has no root CA key, so no node can join once the ` +
        "present sclerotia have lost their volumes: restore it from a backup";
      return { status: "degraded", reason };
    }
    const reason = `${this.#foreign} holds another CA than this node's, so new nodes cannot join ` +
      "it: restore the CA from a backup";
    return { status: "degraded", reason };
  }

  /** Runs all checks once. @throws errors of the platform or the disk. */
  async check(signal: AbortSignal): Promise<void> {
    const { host, source, identity, gossipKeys } = this.#dependencies;
    const { places } = source;
    const own = identity.credentials!.authorities;
    const published = await source.authorities(signal);
    const stored = await source.root(signal);
    const isForeign = (text: string | undefined) => Boolean(text) && !shareRoot(own, text!);
    this.#foreign = isForeign(published.value)
      ? places.authorities
      : isForeign(stored.value["ca.pem"])
      ? places.root
      : undefined;
    if (this.#foreign !== undefined) return;
    if (published.value === "" && await published.replace(own)) {
      host.log.info("Published the cluster's CA certificate", { place: places.authorities });
    }
    const root = parseRoot(stored.value, places.root, host.wallTime());
    if (root === undefined && this.#hadRoot && !this.#dependencies.isRootOffline) {
      host.log.warn("The root CA key is missing, so sclerotia cannot get an intermediate CA", {
        remedy: `Store ca.key and ca.pem in ${places.root}.`,
      });
    }
    this.#hadRoot = root !== undefined;
    if (root === undefined) return;
    const keys = gossipKeys();
    if (keys !== undefined && json(keys) !== stored.value["gossip.keyring"]) {
      await stored.replace({ ...stored.value, "gossip.keyring": json(keys) });
    }
    await this.#renewIntermediate(root);
  }

  async #renewIntermediate(root: Root): Promise<void> {
    const { host, identity: { self, credentials }, files } = this.#dependencies;
    const text = await readTextIfExists(files.intermediate);
    if (text !== undefined) {
      const [present] = parsePem(text, files.intermediate);
      const [from, until] = [validFrom(present), validUntil(present)];
      if (host.wallTime() < from + (until - from) * renewalShare) return;
      if (until >= validUntil(parsePem(root.authority.certificate, "ca.pem")[0])) return;
    }
    const privateKey = await ensureIntermediateKey(files.intermediateKey, host);
    const removals = removalsOf(parsePem(credentials!.certificate, "the certificate")[0]);
    const issued = await issueIntermediateFor(
      root,
      { principal: self, removals },
      privateKey,
      host,
    );
    await writeFileAtomic(files.intermediate, issued, publicMode, host.id());
    host.log.info("Renewed this node's intermediate CA with the stored root key");
  }
}
