/**
 * Sends a join request: the joiner's side of protocols/joining.
 *
 * Nothing is sent until TLS has proved that the peer is a full node under the CA that the token
 * names. An attacker in the middle can only cut the connection.
 */
import type { X509Certificate } from "node:crypto";
import {
  encodeJoin,
  type JoinGrant,
  type JoinToken,
  readGreeting,
  readReachAnswer,
} from "@mycnet/protocols/joining";
import { hasTrait, MycnetError } from "../../core/mod.ts";
import { JoinConversation } from "../../plugins/cluster/identity/join_conversation.ts";
import { authorityHash, parsePem } from "../../plugins/shared/certificates/credentials.ts";
import type { CliRuntime } from "../runtime.ts";

/** The timeout for a response, in ms. The peer may be signing for many joiners at once. */
const responseTimeoutMs = 30_000;
/** The connect timeout, in ms. */
const dialTimeoutMs = 5000;

/** The identity that a joiner asks for. */
export interface RequestedIdentity {
  readonly id: string;
  /** Whether to refuse any other id. */
  readonly exact: boolean;
  /** The expired certificate to renew, if any. */
  readonly expired?: string | undefined;
  /** PKCS#8 PEM. It must already be on disk, because the request binds the token to it. */
  readonly privateKey: string;
  /** The number of requests with an unknown outcome, which may have bound the token to the key. */
  unanswered: number;
}

/** The open connection of a successful join. Dispose of it to close it. */
export interface JoinSession extends Disposable {
  readonly grant: JoinGrant;
  /** The `host:port` of the admitting node. */
  readonly address: string;
  /** Asks the peer to connect back to this machine. Returns the address that worked. */
  call(address: string, nonce: Uint8Array): Promise<string | undefined>;
}

/** The dependencies of a join request. */
export interface JoinDependencies {
  readonly runtime: Pick<CliRuntime, "host" | "dialToJoin">;
  readonly signal: AbortSignal;
}

/**
 * Tries each address of a token in turn until one responds.
 * @throws with the code of the refusal, `identity_invalid` if the peer is not of the token's
 * cluster, or the error of the last address (`unreachable`, `timeout`, `link_lost`).
 */
export async function askToJoin(
  token: JoinToken,
  wish: RequestedIdentity,
  asker: JoinDependencies,
): Promise<JoinSession> {
  let failure: unknown;
  for (const address of token.addresses) {
    try {
      return await askAt(address, token, wish, asker);
    } catch (error) {
      asker.signal.throwIfAborted();
      failure = error;
      if (!isTransient(error)) throw error;
    }
  }
  throw failure;
}

/** Whether an error may not recur at another address or on a retry. */
export function isTransient(error: unknown): boolean {
  return hasTrait(error, "transient");
}

async function askAt(
  address: string,
  token: JoinToken,
  wish: RequestedIdentity,
  { runtime: { host, dialToJoin }, signal }: JoinDependencies,
): Promise<JoinSession> {
  const options = { host, address, signal, timeoutMs: dialTimeoutMs };
  const limits = { host, address, signal, timeoutMs: responseTimeoutMs };
  const stranger = new JoinConversation(await dialToJoin(options), limits);
  let root: X509Certificate;
  try {
    root = rootIn(readGreeting(await stranger.receive()).authorities, token, address);
  } finally {
    stranger[Symbol.dispose]();
  }
  const connection = await dialToJoin({ ...options, authorities: root.toString() });
  const talk = new JoinConversation(connection, limits);
  try {
    const grant = await talk.request({
      roots: [root],
      privateKey: wish.privateKey,
      fields: {
        token: token.id,
        secret: token.secret,
        type: token.type,
        id: wish.id,
        exact: wish.exact,
        expired: wish.expired,
      },
      inFlight: (change) => wish.unanswered += change,
    });
    return {
      grant,
      address,
      async call(address, nonce) {
        await talk.send(encodeJoin({ address, nonce }));
        return readReachAnswer(await talk.receive()).reached;
      },
      [Symbol.dispose]: () => talk[Symbol.dispose](),
    };
  } catch (error) {
    talk[Symbol.dispose]();
    throw error;
  }
}

/** Finds the token's CA among the certificates that a peer presents. */
function rootIn(authorities: string, token: JoinToken, address: string): X509Certificate {
  const root = parsePem(authorities, "its CA certificates").find((it) =>
    authorityHash(it) === token.authority.toHex()
  );
  if (root !== undefined) return root;
  throw new MycnetError(
    "identity_invalid",
    `${address} does not belong to the token's cluster; the token was not sent`,
    {
      remedy: "Another cluster may use that address now: ask for a new token. Otherwise the " +
        "connection is being intercepted.",
    },
  );
}
