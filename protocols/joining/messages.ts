/**
 * The messages of the join protocol.
 *
 * A joining node has no certificate yet, so it uses its own ALPN protocol
 * ({@linkcode joinProtocol}) on the link port. The issuer first sends the cluster's CA
 * certificates, which are public. The joiner checks them against its token. It then reconnects,
 * with TLS verifying that the peer is a full node of that CA, and only then sends its secret:
 *
 * ```text
 * issuer  greeting       the CA certificates and a challenge
 * joiner  request        the secret, its public key, and its signature of the challenge
 * issuer  answer         a certificate, the gossip keys, seeds and the policy; or a refusal
 * joiner  reach request  its current listen address
 * issuer  reach answer   whether it was reachable there
 * ```
 *
 * A workload, such as a pod, already has the CA certificates. It connects once, sends an enrolment
 * request with its platform's credential instead, and disconnects after the answer.
 *
 * Each message is one `link.join` frame with a map as its payload. Unknown keys are ignored. The
 * signature proves possession of the key. Without it, anyone with a used token could request the
 * gossip keys by presenting the public key of the node that used it.
 */
import { decode, defined, encode } from "../codec/mod.ts";
import { headerBytes, messageTypes, writeHeader } from "../frame/mod.ts";
import { isNodeId, isNodeType, isRecord, isText, type NodeType } from "../identity.ts";
import { encodeUtf8 } from "../utf8.ts";
import { isBytes, tokenLimits } from "./token.ts";

/** Limits of join messages. */
export const joinLimits = {
  /** The largest payload of a frame, in bytes: a few certificates. */
  frameBytes: 65_536,
  /** Bytes of a challenge. */
  challengeBytes: 32,
  /** Bytes of an Ed25519 public key (SPKI, DER). */
  publicKeyBytes: 44,
  /** Bytes of an Ed25519 signature. */
  proofBytes: 64,
  /** Bytes of the nonce in a reachability check. */
  nonceBytes: 16,
  /** Maximum length of a workload's credential. */
  credentialLength: 16_384,
  /** Maximum bytes of a policy as JSON. The rest of a frame is for certificates. */
  policyBytes: 40_960,
  /** Maximum number of seed addresses. */
  seeds: 16,
  /** Maximum length of a human-readable message. */
  messageLength: 500,
} as const;

/** The version of the join frames and messages: 1.0. */
const frameVersion = 0x0100;

/** The issuer's first message. */
export interface JoinGreeting {
  /** The cluster's root CA certificates, in PEM. */
  readonly authorities: string;
  /** The challenge that the joining node must sign. */
  readonly challenge: Uint8Array;
}

/** A joining node's request for a certificate. */
export interface JoinRequest {
  /** The id of the token's invitation. */
  readonly token: Uint8Array;
  /** The token's secret. */
  readonly secret: Uint8Array;
  /** The requested node type. */
  readonly type: NodeType;
  /** The requested node id. */
  readonly id: string;
  /** If true, only this id is acceptable. If false, a similar id is assigned when it is taken. */
  readonly exact: boolean;
  /** The chain of its expired certificate, in PEM, if it asks to have that renewed. */
  readonly expired?: string | undefined;
  /** Its Ed25519 public key (SPKI, DER). */
  readonly publicKey: Uint8Array;
  /** Its signature of {@linkcode joinProof}. */
  readonly proof: Uint8Array;
}

/** A workload's request for a certificate, with a credential from the platform that runs it. */
export interface EnrolRequest extends Pick<JoinRequest, "type" | "id" | "publicKey" | "proof"> {
  /** The kind of credential, such as `kubernetes`. */
  readonly method: string;
  /** The credential, such as a service account token. */
  readonly credential: string;
}

/** The response that admits a joining node. */
export interface JoinGrant {
  /** The cluster that it has joined. */
  readonly cluster: string;
  /** The assigned node id. */
  readonly id: string;
  /** The assigned node type. */
  readonly type: NodeType;
  /** The node's certificate and the intermediate CA's, in PEM. */
  readonly certificate: string;
  /** The cluster's root CA certificates, in PEM. */
  readonly authorities: string;
  /** The gossip keys in base64, primary first; absent for nodes that do not gossip. */
  readonly gossipKeys?: readonly string[];
  /** The issuer's `plugins.policy` as JSON; absent unless it confines nodes. */
  readonly policy?: string;
  /** Seed addresses, `scheme://host:port` or `host:port`. */
  readonly seeds: readonly string[];
  /** The joining node's IP address, as the issuer sees it. */
  readonly seen: string;
}

/** The response that rejects a joining node. */
export interface JoinRefusal {
  /** One of the runtime's error codes. */
  readonly refused: string;
  /** The reason. */
  readonly message: string;
  /** How to fix it; may be empty. */
  readonly remedy: string;
}

/** Asks the issuer to connect back, to check reachability. */
export interface ReachRequest {
  /** The listen address, `host:port`. Without a host, the request's source address is used. */
  readonly address: string;
  /** The nonce that the node sends to the incoming connection. */
  readonly nonce: Uint8Array;
}

/** The result of a reachability check. */
export interface ReachAnswer {
  /** The address that was reached, `host:port`; absent if the check failed. */
  readonly reached?: string;
}

/** Returns the bytes that a joining node signs to prove possession of its key. */
export function joinProof(challenge: Uint8Array, publicKey: Uint8Array): Uint8Array<ArrayBuffer> {
  return new Uint8Array([...encodeUtf8("mycnet join 1.0\0"), ...challenge, ...publicKey]);
}

/** Encodes a join message as a frame. */
export function encodeJoin(
  message:
    | JoinGreeting
    | JoinRequest
    | EnrolRequest
    | JoinGrant
    | JoinRefusal
    | ReachRequest
    | ReachAnswer,
): Uint8Array<ArrayBuffer> {
  const payload = encode(defined(message));
  const frame = new Uint8Array(headerBytes + payload.length);
  writeHeader(frame, 0, frameVersion, messageTypes["link.join"], payload.length);
  frame.set(payload, headerBytes);
  return frame;
}

/**
 * Parses a greeting.
 * @throws {TypeError} naming the invalid field, like the other readers.
 */
export function readGreeting(payload: Uint8Array): JoinGreeting {
  const said = read(payload);
  return {
    authorities: field(said, "authorities", isPem),
    challenge: field(said, "challenge", bytes(joinLimits.challengeBytes)),
  };
}

/** Reads a request. */
export function readRequest(payload: Uint8Array): JoinRequest {
  const said = read(payload);
  return {
    token: field(said, "token", bytes(tokenLimits.idBytes)),
    secret: field(said, "secret", bytes(tokenLimits.secretBytes)),
    type: field(said, "type", isNodeType),
    id: field(said, "id", isNodeId),
    exact: said.exact === true,
    ...(said.expired === undefined ? {} : { expired: field(said, "expired", isPem) }),
    publicKey: field(said, "publicKey", bytes(joinLimits.publicKeyBytes)),
    proof: field(said, "proof", bytes(joinLimits.proofBytes)),
  };
}

/** Parses an enrolment request. Returns undefined for a request of another kind. */
export function readEnrolRequest(payload: Uint8Array): EnrolRequest | undefined {
  const said = read(payload);
  if (said.method === undefined) return undefined;
  return {
    method: field(said, "method", isNodeId),
    credential: field(said, "credential", text(joinLimits.credentialLength)),
    type: field(said, "type", isNodeType),
    id: field(said, "id", isNodeId),
    publicKey: field(said, "publicKey", bytes(joinLimits.publicKeyBytes)),
    proof: field(said, "proof", bytes(joinLimits.proofBytes)),
  };
}

/** Reads the answer to a request. */
export function readAnswer(payload: Uint8Array): JoinGrant | JoinRefusal {
  const said = read(payload);
  if (said.refused !== undefined) {
    return {
      refused: field(said, "refused", text(32)),
      message: field(said, "message", text(joinLimits.messageLength)),
      remedy: field(said, "remedy", text(joinLimits.messageLength)),
    };
  }
  return {
    cluster: field(said, "cluster", isNodeId),
    id: field(said, "id", isNodeId),
    type: field(said, "type", isNodeType),
    certificate: field(said, "certificate", isPem),
    authorities: field(said, "authorities", isPem),
    ...(said.gossipKeys === undefined ? {} : { gossipKeys: field(said, "gossipKeys", texts(64)) }),
    ...(said.policy === undefined
      ? {}
      : { policy: field(said, "policy", text(joinLimits.policyBytes)) }),
    seeds: field(said, "seeds", texts(joinLimits.seeds)),
    seen: field(said, "seen", text(tokenLimits.addressLength)),
  };
}

/** Parses a reachability request. */
export function readReachRequest(payload: Uint8Array): ReachRequest {
  const said = read(payload);
  return {
    address: field(said, "address", text(tokenLimits.addressLength)),
    nonce: field(said, "nonce", bytes(joinLimits.nonceBytes)),
  };
}

/** Parses a reachability result. */
export function readReachAnswer(payload: Uint8Array): ReachAnswer {
  const said = read(payload);
  return said.reached === undefined
    ? {}
    : { reached: field(said, "reached", text(tokenLimits.addressLength)) };
}

function read(payload: Uint8Array): Readonly<Record<string, unknown>> {
  const value = decode(payload);
  if (isRecord(value)) return value;
  throw new TypeError("a map expected");
}

function field<T>(
  said: Readonly<Record<string, unknown>>,
  name: string,
  isSound: (value: unknown) => value is T,
): T {
  const value = said[name];
  if (isSound(value)) return value;
  throw new TypeError(`${name}: ${value === undefined ? "missing" : "invalid value"}`);
}

const bytes = (length: number) => (value: unknown): value is Uint8Array => isBytes(value, length);
const text = (length: number) => (value: unknown): value is string => isText(value, length);
const texts = (most: number) => (value: unknown): value is readonly string[] =>
  Array.isArray(value) && value.length <= most && value.every(text(tokenLimits.addressLength));
const isPem = (value: unknown): value is string =>
  isText(value, joinLimits.frameBytes) && value.startsWith("-----BEGIN");
