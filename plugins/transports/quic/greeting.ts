/**
 * The greeting, which a listener sends together with its TLS handshake (0.5-RTT data). It saves the
 * round trips that ask for the pin and for each nonce. Anyone may ask for those, so it is no secret.
 */
import { readExactly } from "./stream.ts";

/** The ALPN name of a connection with a greeting. */
export const greetingAlpn = "mycnet-quic/2";
/** The size of the pin, and of the seed. */
export const greetingFieldBytes = 32;

/** The listener's first message on a connection. */
export interface Greeting {
  /** The hash of the listener's TLS certificate. */
  readonly pin: Uint8Array;
  /** Random bytes from which the listener's nonces on this connection are derived. */
  readonly seed: Uint8Array;
}

/** Sends the greeting. */
export async function sendGreeting(quic: Deno.QuicConn, { pin, seed }: Greeting): Promise<void> {
  const writer = (await quic.createUnidirectionalStream({ waitUntilAvailable: true })).getWriter();
  await writer.write(Uint8Array.of(...pin, ...seed));
  await writer.close();
}

/** Reads the greeting. Returns undefined if the listener has negotiated none. */
export async function receiveGreeting(quic: Deno.QuicConn): Promise<Greeting | undefined> {
  if (quic.protocol !== greetingAlpn) return undefined;
  const { value } = await quic.incomingUnidirectionalStreams.getReader().read();
  if (value === undefined) throw new Error("the peer closed the connection before its greeting");
  const reader = value.getReader({ mode: "byob" });
  try {
    const bytes = await readExactly(reader, 2 * greetingFieldBytes);
    return { pin: bytes.slice(0, greetingFieldBytes), seed: bytes.slice(greetingFieldBytes) };
  } finally {
    reader.cancel().catch(() => {});
  }
}
