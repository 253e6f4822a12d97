/** Signs and verifies with a node's certificate. */
import { formatSpiffeId, type NodeDescription } from "@mycnet/protocols/identity";
import type { Removals } from "@mycnet/protocols/removals";
import { sign as signEd25519, verify as verifyEd25519 } from "node:crypto";
import {
  bindMethods,
  type Credentials,
  type Host,
  type Identity,
  type Proof,
  type Verdict,
} from "../../../core/mod.ts";
import { cachingChainCheck } from "../../shared/certificates/chain.ts";
import type { CredentialWatcher } from "../../shared/certificates/watcher.ts";
import type { LocalDescription } from "./self.ts";

type CredentialSource = Pick<CredentialWatcher, "current" | "onChange">;

/** The identity of a node with a certificate. */
export class CertifiedIdentity implements Identity {
  static {
    bindMethods(this);
  }

  readonly removals: Removals;
  readonly dir: string | undefined;
  readonly #own: LocalDescription;
  readonly #watcher: CredentialSource;
  readonly #checkChain = cachingChainCheck();
  readonly #host: Host;

  constructor(
    own: LocalDescription,
    watcher: CredentialSource,
    host: Host,
    removals: Removals,
    dir: string | undefined,
  ) {
    this.dir = dir;
    this.removals = removals;
    this.#own = own;
    this.#watcher = watcher;
    this.#host = host;
  }

  get self(): NodeDescription {
    return this.#own.description;
  }

  surpass(generation: number, isRival?: boolean): boolean {
    return this.#own.surpass(generation, isRival);
  }

  get credentials(): Credentials {
    return this.#watcher.current.credentials;
  }

  onCredentials(changed: (credentials: Credentials) => void): Disposable {
    return this.#watcher.onChange(({ credentials }) => changed(credentials));
  }

  sign(bytes: Uint8Array): Proof {
    const { privateKey, chain } = this.#watcher.current;
    return { signature: Uint8Array.from(signEd25519(null, bytes, privateKey)), chain };
  }

  verify(bytes: Uint8Array, { signature, chain }: Proof): Verdict {
    if (signature.length === 0) {
      return {
        ok: false,
        reason: "it is not signed: the node that created it runs without authentication",
      };
    }
    const { authorities } = this.#watcher.current;
    const verdict = this.#checkChain(chain, authorities, this.#host.wallTime());
    if (!verdict.ok) return verdict;
    const { principal, certificate, path, expiresAt } = verdict;
    const removed = this.removals.refusal(path);
    if (removed !== undefined) return { ok: false, reason: removed, lapsed: true };
    if (principal.cluster !== this.self.cluster) {
      return { ok: false, reason: `it was signed by a node of cluster "${principal.cluster}"` };
    }
    try {
      const key = certificate.publicKey;
      // Ed25519 (RFC 8032) and nothing else, or a certificate could choose a weaker scheme.
      if (key.asymmetricKeyType === "ed25519" && verifyEd25519(null, bytes, key, signature)) {
        return { ok: true, principal, tags: path[0].tags, expiresAt };
      }
    } catch {
      // A malformed signature counts as a mismatch.
    }
    return { ok: false, reason: `the signature does not match ${formatSpiffeId(principal)}` };
  }
}
