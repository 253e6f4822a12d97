/** Nodes that invite, and machines that join them, over real sockets in one process. */
import { type JoinToken, parseToken } from "@mycnet/protocols/joining";
import { askToJoin, type JoinSession } from "../../../cli/joining/ask.ts";
import {
  type Invitation,
  type InvitationOptions,
  invitations,
} from "../../../core/contracts/identity.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { generatePrivateKey } from "../../../plugins/cluster/identity/keys.ts";
import { createNode, type Node } from "../../../mod.ts";
import { dialToJoin } from "../../../cli/start.ts";
import type { TestAuthority } from "../../harness/test_ca.ts";

const host = createHost();

/** A node of a cluster that takes links on loopback, and does nothing besides. */
export function startIssuer(
  { stateDir }: TestAuthority,
  id: string,
  options: {
    readonly host?: Host;
    readonly port?: number;
    readonly log?: string[];
    readonly policy?: Record<string, unknown>;
  } = {},
): Promise<Node> {
  const log = (_level: string, message: string, fields: unknown) =>
    void options.log?.push(`${message} ${JSON.stringify(fields)}`);
  return createNode({
    config: false,
    host: options.host ?? createHost({ log }),
    node: { id, stateDir, bindAddress: `127.0.0.1:${options.port ?? 0}` },
    plugins: {
      admin: false,
      swim: false,
      "http-gateway": false,
      prometheus: false,
      policy: options.policy ?? {},
    },
  });
}

/** Makes a token. */
export async function invite(
  node: Node,
  options?: InvitationOptions,
): Promise<Invitation & { readonly read: JoinToken }> {
  const made = await node.get(invitations).invite(options);
  return { ...made, read: parseToken(made.token) };
}

/** A machine with a key of its own. */
export class Machine {
  readonly id: string;
  readonly privateKey: string = generatePrivateKey();

  constructor(id: string) {
    this.id = id;
  }

  /** Asks once. Dispose of the answer. @param exact that id or none. */
  ask(token: JoinToken, exact = false): Promise<JoinSession> {
    const wish = { id: this.id, exact, privateKey: this.privateKey, unanswered: 0 };
    const signal = new AbortController().signal;
    return askToJoin(token, wish, { runtime: { host, dialToJoin }, signal });
  }

  /** Asks once and ends the conversation. Gives the certificate. */
  async join(token: JoinToken, exact = false): Promise<{ id: string; certificate: string }> {
    using joined = await this.ask(token, exact);
    return joined.grant;
  }
}

/** Sends the joiners of a token elsewhere. */
export function redirected(token: JoinToken, port: number): JoinToken {
  return { ...token, addresses: [`127.0.0.1:${port}`] };
}
