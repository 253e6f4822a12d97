/**
 * A workload's requests to running nodes: to get its certificate, and to find out whether any run.
 */
import type { JoinGrant } from "@mycnet/protocols/joining";
import { codeOf, type Host, MycnetError, partsOf, textOf } from "../../../../core/mod.ts";
import { parsePem } from "../../../shared/certificates/credentials.ts";
import { JoinConversation, type JoinDial, type UnsignedRequest } from "../join_conversation.ts";

/** How long a connection may take, in ms. */
const dialMs = 3000;
/** How long an issuer may take, in ms. It has to ask the platform. */
const answerMs = 15_000;
/** The most issuers that one attempt asks. */
const maxAsked = 5;
/** The most addresses that are probed for a running node. */
const maxProbed = 64;

export interface Asker {
  readonly host: Host;
  readonly dial: JoinDial;
  readonly signal: AbortSignal;
}

/**
 * Asks the sclerotia for a certificate, one at a time.
 * @param authorities The CAs that a server must chain to before it gets the credential, in PEM.
 * @throws `permission_denied` if one denies the request; `unavailable` if none answers it.
 */
export async function askIssuers(
  addresses: readonly string[],
  authorities: string,
  request: Omit<UnsignedRequest, "roots">,
  { host, dial, signal }: Asker,
): Promise<JoinGrant> {
  const roots = parsePem(authorities, "the published CA certificates");
  const failures: string[] = [];
  let remedy = "Check that the sclerotia are running, and that this node can reach their port.";
  for (const address of addresses.slice(0, maxAsked)) {
    try {
      const target = { host, address, signal, timeoutMs: dialMs };
      const connection = await dial({ ...target, authorities });
      using talk = new JoinConversation(connection, { ...target, timeoutMs: answerMs });
      return await talk.request({ ...request, roots });
    } catch (error) {
      signal.throwIfAborted();
      if (codeOf(error) === "permission_denied") throw error;
      failures.push(`${address}: ${textOf(error)}`);
      if (codeOf(error) === "unavailable") remedy = String(partsOf(error, "remedy").remedy);
    }
  }
  const why = failures.sort().join("; ") || "none is listed yet";
  throw new MycnetError("unavailable", `no sclerotium issued a certificate: ${why}`, { remedy });
}

/**
 * Says why a node may be running at one of the addresses; undefined if none is. A workload that
 * still waits for its keys does not listen, so it refuses the connection. Silence proves nothing.
 */
export async function findRunningNode(
  addresses: readonly string[],
  { host, dial, signal }: Asker,
): Promise<string | undefined> {
  const signs = await Promise.all(
    addresses.slice(0, maxProbed).map(async (address) => {
      try {
        (await dial({ host, address, signal, timeoutMs: dialMs })).destroy();
        return `a node is running at ${address}`;
      } catch (error) {
        return codeOf(error) === "timeout"
          ? `${address} does not answer, and may be a node`
          : undefined;
      }
    }),
  );
  signal.throwIfAborted();
  return signs.find((it) => it !== undefined);
}
