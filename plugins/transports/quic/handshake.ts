/**
 * Mutual authentication at the start of every stream, with the credentials of that moment.
 *
 *     dialer    nonce, the listener's address as the dialer sees it
 *     listener  nonce, the dialer's address as the listener sees it
 *     dialer    signature, certificate chain
 *     listener  refusal (empty if none), signature, certificate chain
 *
 * A signature covers its role, both nonces, its own chain and the pin: the hash of the listener's
 * TLS certificate, which the dialer's TLS has verified. That is the channel binding
 * `tls-server-end-point` of RFC 5929. A node in the middle has another pin, so it can forward
 * neither proof. The listener shows its chain only to a dialer that the cluster's CA certified.
 *
 * The listener's nonce is the hash of the stream id and a random seed of the connection. A dialer
 * that has the seed from the greeting (greeting.ts) sends both of its messages at once. Its proof
 * is still valid for only one stream of one connection.
 */
import {
  createHash,
  createPrivateKey,
  type KeyObject,
  sign,
  verify,
  X509Certificate,
} from "node:crypto";
import { type Credentials, type Host, type PeerAuthentication, textOf } from "../../../core/mod.ts";
import { checkChain } from "../../shared/certificates/chain.ts";
import { parsePem } from "../../shared/certificates/credentials.ts";
import { tlsProblem } from "../tls/tls_rules.ts";
import type { Greeting } from "./greeting.ts";
import { encodeFields, MalformedHandshake, type QuicStream } from "./stream.ts";

/** The ALPN name of a connection without a greeting, and the label of all proofs. */
export const alpn = "mycnet-quic/1";

const nonceBytes = 32;
const encode = (text: string): Uint8Array => new TextEncoder().encode(text);
/** Makes a peer's text safe to log. */
export const printable = (text: string): string => text.slice(0, 400).replace(/[^ -~]/g, "?");
const decode = (bytes?: Uint8Array): string => printable(new TextDecoder().decode(bytes));

/** Parsed credentials. */
export interface Keys {
  readonly privateKey: KeyObject;
  /** DER, leaf first. */
  readonly chain: readonly Uint8Array[];
  readonly authorities: readonly X509Certificate[];
}

/** Parses credentials. @throws `identity_invalid`. */
export function parseKeys({ certificate, privateKey, authorities }: Credentials): Keys {
  return {
    privateKey: createPrivateKey(privateKey),
    chain: parsePem(certificate, "the node's certificate").map(({ raw }) => Uint8Array.from(raw)),
    authorities: parsePem(authorities, "the cluster's CA certificates"),
  };
}

/** The local end of a handshake. */
export interface Party {
  readonly host: Host;
  /** Returns the current credentials. */
  keys(): Keys;
}

/** The result of authenticating a peer. */
export interface Trust {
  readonly authentication: PeerAuthentication;
  /** See `Connection.distrust`. */
  distrust(): string | undefined;
}

/** The result of the dialer's handshake. */
export interface Outcome {
  readonly trust: Trust;
  /** True if each end has accepted the other. */
  readonly isMutual: boolean;
}

/** The values that make a proof valid for one stream only. */
export interface Challenge {
  readonly pin: Uint8Array;
  readonly dialerNonce: Uint8Array;
  readonly listenerNonce: Uint8Array;
}

type Role = "client" | "server";

/**
 * Sends both of the dialer's messages, and reads the listener's first. `seenAs` is not validated.
 * @param listener the pin that TLS has verified, and the seed if the listener sent a greeting.
 */
export async function sendProof(
  stream: QuicStream,
  { host, keys }: Party,
  listener: { readonly pin: Uint8Array; readonly seed?: Uint8Array | undefined },
  remoteAddress: string,
): Promise<Challenge & { readonly seenAs: string }> {
  const { pin, seed } = listener;
  const dialerNonce = host.randomBytes(nonceBytes);
  const answer = async (listenerNonce: Uint8Array): Promise<Challenge> => {
    const challenge = { pin, dialerNonce, listenerNonce };
    await stream.send(...prove("client", challenge, keys()));
    return challenge;
  };
  await stream.send(dialerNonce, encode(remoteAddress));
  const early = seed && await answer(nonceOf(stream, seed));
  const [nonce, seenAs] = await stream.receive();
  return { ...early ?? await answer(checkNonce(nonce)), seenAs: decode(seenAs) };
}

/** Runs the rest of the dialer's side. */
export async function receiveVerdict(
  stream: QuicStream,
  party: Party,
  challenge: Challenge,
): Promise<Outcome> {
  const [refusal, ...proof] = await stream.receive();
  if (refusal === undefined) throw new MalformedHandshake("the verdict is missing");
  if (proof.length === 0 && refusal.length > 0) {
    const reason = `the peer withheld its certificate because it rejects ours: ${decode(refusal)}`;
    return { trust: rejected(reason), isMutual: false };
  }
  const { trust } = judge("server", challenge, proof, party);
  return { trust, isMutual: refusal.length === 0 && trust.authentication.kind === "verified" };
}

/**
 * Runs the listener's side. `seenAs` is not validated.
 * @param judged called before the dialer learns the verdict, and so before it can act on it.
 */
export async function challengeDialer(
  stream: QuicStream,
  party: Party,
  { pin, seed }: Greeting,
  remoteAddress: string,
  judged: (authentication: PeerAuthentication) => void,
): Promise<{ readonly trust: Trust; readonly seenAs: string }> {
  const [nonce, seenAs] = await stream.receive();
  const listenerNonce = nonceOf(stream, seed);
  const challenge = { pin, dialerNonce: checkNonce(nonce), listenerNonce };
  await stream.send(listenerNonce, encode(remoteAddress));
  const { trust, isCertified } = judge("client", challenge, await stream.receive(), party);
  judged(trust.authentication);
  const refusal = trust.authentication.kind === "rejected" ? trust.authentication.reason : "";
  const proof = isCertified ? prove("server", challenge, party.keys()) : [];
  await stream.send(encode(refusal), ...proof);
  return { trust, seenAs: decode(seenAs) };
}

/** Returns the fields of a proof: the signature, then the chain. */
export function prove(role: Role, challenge: Challenge, keys: Keys): Uint8Array[] {
  return [sign(null, transcript(role, challenge, keys.chain), keys.privateKey), ...keys.chain];
}

function transcript(role: Role, challenge: Challenge, chain: readonly Uint8Array[]): Uint8Array {
  const { pin, dialerNonce, listenerNonce } = challenge;
  return encodeFields([encode(`${alpn} ${role} proof`), pin, dialerNonce, listenerNonce, ...chain]);
}

/** Returns the listener's nonce for a stream. */
export function nonceOf({ id }: QuicStream, seed: Uint8Array): Uint8Array {
  return createHash("sha256").update(seed).update(id.toString()).digest();
}

function checkNonce(nonce: Uint8Array | undefined): Uint8Array {
  if (nonce?.length === nonceBytes) return nonce;
  throw new MalformedHandshake(`the nonce must have ${nonceBytes} bytes`);
}

function rejected(reason: string): Trust {
  return { authentication: { kind: "rejected", reason }, distrust: () => undefined };
}

/** `isCertified`: the peer holds the key of a certificate of this cluster, possibly a lapsed one. */
function judge(
  role: Role,
  challenge: Challenge,
  [signature, ...chain]: readonly Uint8Array[],
  { host, keys }: Party,
): { readonly trust: Trust; readonly isCertified: boolean } {
  if (signature === undefined) throw new MalformedHandshake("the signature is missing");
  const no = (reason: string, isCertified = false) => ({ trust: rejected(reason), isCertified });
  const [startedAt, startedMs] = [host.wallTime(), host.now()];
  let { authorities } = keys();
  const verdict = checkChain(chain, authorities, startedAt);
  if (!verdict.ok && verdict.lapsed !== true) return no(verdict.reason);
  try {
    const { publicKey } = new X509Certificate(chain[0]!);
    if (!verify(null, transcript(role, challenge, chain), publicKey, signature)) {
      return no("the signature was not made with the certificate's key for this connection");
    }
  } catch (error) {
    return no(`the signature cannot be verified: ${textOf(error)}`);
  }
  if (!verdict.ok) return no(verdict.reason, true);
  const problem = tlsProblem(verdict.certificate, verdict.issuers, role);
  if (problem !== undefined) return no(problem, true);
  let { expiresAt } = verdict;
  const distrust = (): string | undefined => {
    // Only elapsed time counts, so that setting the clock cuts no link.
    const nowMs = startedAt + host.now() - startedMs;
    const current = keys().authorities;
    if (current === authorities && nowMs <= expiresAt) return undefined;
    const again = checkChain(chain, current, nowMs);
    if (!again.ok) return again.reason;
    const problem = tlsProblem(again.certificate, again.issuers, role);
    if (problem !== undefined) return problem;
    [authorities, expiresAt] = [current, again.expiresAt];
    return undefined;
  };
  const { principal, path } = verdict;
  const authentication = { kind: "verified", principal, expiresAt, path } as const;
  return { trust: { authentication, distrust }, isCertified: true };
}
