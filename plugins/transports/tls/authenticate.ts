/**
 * Authenticates the peer of a TLS connection.
 *
 * A certificate's name counts only if the TLS layer has authorized the peer, since only that proves
 * possession of the key. Its error codes do not distinguish an expired certificate from a foreign
 * one, so the chain is checked again here to find the reason. Both checks must pass.
 */
import type { DetailedPeerCertificate, TLSSocket } from "node:tls";
import type { X509Certificate } from "node:crypto";
import type { Host, PeerAuthentication } from "../../../core/mod.ts";
import { checkChain, maxChainLength } from "../../shared/certificates/chain.ts";

/** The criteria for accepting a peer. */
export interface AuthenticationRules {
  /** The cluster's CA certificates. */
  readonly authorities: readonly X509Certificate[];
  /** Wall-clock time, in ms since the epoch. */
  readonly nowMs: number;
  /** If false, a peer without a certificate is accepted unauthenticated. */
  readonly certificateRequired: boolean;
  /** The TLS cipher suites that are allowed; undefined for all. */
  readonly cipherSuites: readonly string[] | undefined;
}

/** Authenticates the peer of a socket after its handshake. Never throws. */
export function authenticate(socket: TLSSocket, rules: AuthenticationRules): PeerAuthentication {
  const rejected = (reason: string): PeerAuthentication => ({ kind: "rejected", reason });
  const suite = socket.getCipher()?.name;
  if (rules.cipherSuites !== undefined && !rules.cipherSuites.includes(suite)) {
    return rejected(
      `the cipher suite ${suite} is not allowed; allowed suites: ` +
        `${rules.cipherSuites.join(", ")}`,
    );
  }
  const chain = chainOf(socket.getPeerCertificate(true));
  if (chain.length === 0 && !rules.certificateRequired) return { kind: "fiat" };
  const verdict = checkChain(chain, rules.authorities, rules.nowMs);
  if (!verdict.ok) return rejected(verdict.reason);
  if (!socket.authorized) {
    const why = String(socket.authorizationError ?? "no reason given");
    return rejected(`TLS rejected the certificate (${why})`);
  }
  const { principal, expiresAt, path } = verdict;
  return { kind: "verified", principal, expiresAt, path };
}

/** Tracks whether a peer is still trusted during its connection. */
export class PeerTrust {
  /** The result at the handshake. */
  readonly authentication: PeerAuthentication;
  readonly #socket: TLSSocket;
  readonly #rules: () => AuthenticationRules;
  readonly #host: Pick<Host, "now">;
  readonly #madeMs: number;
  /**
   * The wall clock at the handshake. Only elapsed time is added to it, so setting the clock has no
   * effect.
   */
  readonly #madeAt: number;
  #authorities: readonly X509Certificate[];
  #expiresAt: number;

  /** @param rules Returns the current rules. */
  constructor(socket: TLSSocket, rules: () => AuthenticationRules, host: Pick<Host, "now">) {
    const first = rules();
    this.authentication = authenticate(socket, first);
    this.#socket = socket;
    this.#rules = rules;
    this.#host = host;
    this.#madeMs = host.now();
    this.#madeAt = first.nowMs;
    this.#authorities = first.authorities;
    this.#expiresAt = this.authentication.kind === "verified"
      ? this.authentication.expiresAt
      : Infinity;
  }

  /** Why the peer would no longer be accepted, or undefined if it still is. */
  distrust(): string | undefined {
    if (this.authentication.kind !== "verified") return undefined;
    const nowMs = this.#madeAt + this.#host.now() - this.#madeMs;
    const rules = this.#rules();
    if (rules.authorities === this.#authorities && nowMs <= this.#expiresAt) return undefined;
    const judged = authenticate(this.#socket, { ...rules, nowMs });
    if (judged.kind !== "verified") return judged.kind === "rejected" ? judged.reason : undefined;
    this.#authorities = rules.authorities;
    this.#expiresAt = judged.expiresAt;
    return undefined;
  }
}

/** The certificates of the peer, leaf first; the library links each to its issuer, a root to itself. */
function chainOf(leaf: DetailedPeerCertificate | null | undefined): Uint8Array[] {
  const chain: Uint8Array[] = [];
  let current: DetailedPeerCertificate | undefined = leaf ?? undefined;
  while (current?.raw !== undefined && chain.length <= maxChainLength) {
    chain.push(current.raw);
    if (current.issuerCertificate === current) break;
    current = current.issuerCertificate;
  }
  return chain;
}
