/** The joining side of protocols/joining, for `mycnet join` and for workloads that enrol themselves. */
import type { NodeType } from "@mycnet/protocols/identity";
import {
  encodeJoin,
  type EnrolRequest,
  type JoinGrant,
  joinLimits,
  joinProof,
  type JoinRequest,
  readAnswer,
  readGreeting,
} from "@mycnet/protocols/joining";
import { createPrivateKey, sign, type X509Certificate } from "node:crypto";
import {
  type Connection,
  type ErrorCode,
  errorCodes,
  type Host,
  MycnetError,
  onAbort,
  textOf,
} from "../../../core/mod.ts";
import { checkChain } from "../../shared/certificates/chain.ts";
import { parsePem } from "../../shared/certificates/credentials.ts";
import { Conversation } from "./conversation.ts";
import { publicKeyOf } from "./keys.ts";

/** The server to join through, and the limits of the attempt. */
export interface JoinTarget {
  readonly host: Host;
  /** `host:port`. */
  readonly address: string;
  readonly signal: AbortSignal;
  readonly timeoutMs: number;
}

/** Connects with the join protocol. `authorities` are the CAs that verify the server, in PEM. */
export type JoinDial = (options: JoinTarget & { authorities?: string }) => Promise<Connection>;

/** A request for a certificate, before it is signed. */
export interface UnsignedRequest {
  /** The CAs that the certificate must chain to. */
  readonly roots: readonly X509Certificate[];
  /** The key to certify, in PKCS#8 PEM. */
  readonly privateKey: string;
  readonly fields:
    | Omit<JoinRequest, "publicKey" | "proof">
    | Omit<EnrolRequest, "publicKey" | "proof">;
  /** Called with 1 before the request is sent, and with -1 when it is answered. */
  readonly inFlight?: (change: 1 | -1) => void;
}

/** A conversation with an issuer. It ends at its timeout, or when its signal aborts. */
export class JoinConversation extends Conversation {
  readonly #undo = new DisposableStack();
  readonly #connection: Connection;
  readonly #target: JoinTarget;

  constructor(connection: Connection, target: JoinTarget) {
    super(connection, joinLimits.frameBytes);
    this.#connection = connection;
    const { host, address, signal, timeoutMs } = this.#target = target;
    const late = new MycnetError("timeout", `${address} did not answer within ${timeoutMs} ms`);
    this.#undo.use(onAbort(signal, () => this.end(signal.reason)));
    this.#undo.use(host.after(timeoutMs, () => this.end(late)));
  }

  /**
   * Asks for a certificate. Nothing is sent unless TLS has proved that the server is a sclerotium.
   * @throws with the code of the refusal; `identity_invalid` for a wrong server or certificate.
   */
  async request({ roots, privateKey, fields, inFlight }: UnsignedRequest): Promise<JoinGrant> {
    const { host, address } = this.#target;
    checkIssuer(this.#connection, address);
    const { challenge } = readGreeting(await this.receive());
    const publicKey = publicKeyOf(privateKey);
    inFlight?.(1);
    const proof = sign(null, joinProof(challenge, publicKey), createPrivateKey(privateKey));
    await this.send(encodeJoin({ ...fields, publicKey, proof: Uint8Array.from(proof) }));
    const answer = readAnswer(await this.receive());
    inFlight?.(-1);
    if ("refused" in answer) {
      const { refused, message, remedy } = answer;
      const code = Object.hasOwn(errorCodes, refused) ? refused as ErrorCode : "refused";
      throw new MycnetError(code, message, remedy === "" ? {} : { remedy });
    }
    checkGrant(answer, roots, fields.type, publicKey, host.wallTime());
    return answer;
  }

  override [Symbol.dispose](): void {
    this.#undo.dispose();
    super[Symbol.dispose]();
  }
}

/** @throws unless TLS has proved that a full node of the cluster answers. */
function checkIssuer({ authentication }: Connection, address: string): void {
  const why = authentication.kind === "rejected"
    ? `its certificate is invalid: ${authentication.reason}`
    : authentication.kind === "verified" && authentication.principal.type !== "sclerotia"
    ? `it is "${authentication.principal.id}", which is not a full node and cannot issue ` +
      "certificates"
    : undefined;
  if (why === undefined) return;
  throw new MycnetError("identity_invalid", `the token was not sent to ${address}: ${why}`, {
    remedy:
      "If the validity dates are the problem, correct this machine's clock. Otherwise ask for " +
      "a new token; the connection may be intercepted.",
  });
}

/**
 * @throws unless the certificate is valid, and matches the grant, the requested type and the key.
 */
function checkGrant(
  { cluster, id, type, certificate }: JoinGrant,
  roots: readonly X509Certificate[],
  wanted: NodeType,
  publicKey: Uint8Array,
  nowMs: number,
): void {
  const chain = parsePem(certificate, "the certificate");
  const verdict = checkChain(chain.map(({ raw }) => Uint8Array.from(raw)), roots, nowMs);
  const key = chain[0]!.publicKey.export({ type: "spki", format: "der" });
  const problem = !verdict.ok
    ? verdict.reason
    : verdict.principal.cluster !== cluster || verdict.principal.id !== id ||
        verdict.principal.type !== type || type !== wanted
    ? "it names another node"
    : Uint8Array.from(key).toHex() !== publicKey.toHex()
    ? "it is for another key"
    : undefined;
  if (problem === undefined) return;
  throw new MycnetError(
    "identity_invalid",
    `the issued certificate is unusable: ${textOf(problem)}`,
    { remedy: "Check the clocks of both machines, then run the same command again." },
  );
}
