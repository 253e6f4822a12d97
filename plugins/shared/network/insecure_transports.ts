/** Decides which unprotected connections a node with a certificate may use. */
import { type Connection, type Slot, slot } from "../../../core/mod.ts";

/** A transport that may carry links without encryption or authentication. */
export interface InsecureTransport {
  /** The instance id of the transport plugin. */
  readonly id: string;
  /** Whether it may do so now. Its configuration can change while it runs. */
  allowed(): boolean;
}

/** The transports that are configured as insecure, or whose connections need no protection. */
export const insecureTransports: Slot<InsecureTransport> = slot("transport.insecure");

/** Returns why a connection may not carry a link, or undefined if it may. */
export function insecurity(
  { transport, encryption, authentication }: Connection,
  exceptions: Iterable<InsecureTransport>,
): string | undefined {
  const [isPlain, isAnonymous] = [encryption === "none", authentication.kind === "fiat"];
  if (!isPlain && !isAnonymous) return undefined;
  for (const it of exceptions) if (it.id === transport && it.allowed()) return undefined;
  const lack = isPlain && isAnonymous
    ? "neither encrypts nor authenticates"
    : `does not ${isPlain ? "encrypt" : "authenticate"}`;
  return `the transport "${transport}" ${lack} this connection: use tls or quic, or allow it ` +
    "with plugins.peers.insecure on the nodes that have certificates";
}
