/** The dialling side of TLS: for links, and for a machine that joins and has no certificate yet. */
import { joinProtocol } from "@mycnet/protocols/joining/token";
import { connect as connectTcp, type Socket } from "node:net";
import { connect as connectTls, createSecureContext, type SecureContext } from "node:tls";
import type { TLSSocket } from "node:tls";
import { type Connection, type Host, parseHostPort } from "../../../core/mod.ts";
import { type Attempt, attempt } from "../../shared/network/dialling.ts";
import { parsePem } from "../../shared/certificates/credentials.ts";
import { PeerTrust } from "./authenticate.ts";
import { overTcp, TlsConnection } from "./connection.ts";
import type { TlsPolicy } from "./context.ts";

/** Options of {@linkcode dialTls}. */
export interface DialOptions<C> {
  readonly host: Host;
  /** `host:port`. */
  readonly address: string;
  readonly signal: AbortSignal;
  readonly timeoutMs: number;
  readonly secure: SecureContext;
  readonly minVersion: TlsPolicy["minProtocolVersion"];
  /** The ALPN protocol. */
  readonly protocol: string;
  /** Ends the dial, and the socket if it was made, when the transport stops. */
  readonly stopping: AbortSignal;
  /** Builds the dial's result from the TLS socket and the underlying TCP socket. */
  readonly wrap: (socket: TLSSocket, raw: Socket) => C;
}

/** Connects and completes the handshake. @throws Like `Transport.dial`. */
export function dialTls<C>(options: DialOptions<C>): Promise<C> {
  const { host, address, signal, timeoutMs, stopping } = options;
  const name = `tls://${address}`;
  return attempt({ host, address: name, signal, timeoutMs }, (attempt) => {
    const { host, port } = parseHostPort(address);
    if (stopping.aborted) throw new Error("the transport has stopped");
    // Created here, so that a failed handshake leaks no socket.
    const raw = connectTcp({ host: host === "" ? "127.0.0.1" : host, port, noDelay: true });
    const stop = (): void => attempt.fail(new Error("the transport has stopped"));
    attempt.signal.addEventListener("abort", () => raw.destroy(), { once: true });
    stopping.addEventListener("abort", stop, { once: true });
    raw.once("close", () => stopping.removeEventListener("abort", stop));
    raw.on("error", (error) => attempt.fail(error));
    // Setting TLS up takes milliseconds, and a node that is down is dialled again and again.
    raw.once("connect", () => {
      attempt.connected();
      try {
        startHandshake(raw, options, attempt);
      } catch (error) {
        attempt.fail(error);
      }
    });
  });
}

function startHandshake<C>(raw: Socket, options: DialOptions<C>, attempt: Attempt<C>): void {
  const socket = connectTls({
    socket: raw,
    secureContext: options.secure,
    minVersion: options.minVersion,
    ALPNProtocols: [options.protocol],
    // Verified by authenticate(), which checks the SPIFFE id and reports the reason.
    rejectUnauthorized: false,
    checkServerIdentity: () => undefined,
  });
  socket.on("error", ({ message }) => {
    const hint = message.includes("InvalidContentType")
      ? " (that port does not speak TLS; it may be a gossip or admin port)"
      : "";
    attempt.fail(new Error(`TLS: ${message}${hint}`));
  });
  socket.once("close", () => attempt.fail(new Error("the peer closed the connection")));
  socket.once("secureConnect", () => {
    if (attempt.signal.aborted) return void socket.destroy();
    if (socket.alpnProtocol !== options.protocol) {
      return attempt.fail(new Error("the server at that address is not a mycnet node"));
    }
    attempt.succeed(options.wrap(socket, raw));
  });
}

/** Options of {@linkcode dialToJoin}. */
export interface JoinDialOptions
  extends Pick<DialOptions<Connection>, "host" | "address" | "signal" | "timeoutMs"> {
  /** The CAs that verify the server, in PEM. Without them the server is `rejected`. */
  readonly authorities?: string;
}

/** Connects to a node with the join protocol. @throws Like `Transport.dial`. */
export function dialToJoin({ authorities, ...options }: JoinDialOptions): Promise<Connection> {
  const { host } = options;
  const minVersion = "TLSv1.3";
  const trusted = authorities === undefined ? [] : parsePem(authorities, "the CA certificates");
  const rules = () => ({
    authorities: trusted,
    nowMs: host.wallTime(),
    certificateRequired: true,
    cipherSuites: undefined,
  });
  return dialTls({
    ...options,
    secure: createSecureContext({ ca: authorities ?? [], minVersion }),
    minVersion,
    protocol: joinProtocol,
    stopping: options.signal,
    wrap: (socket, raw) =>
      new TlsConnection({
        host,
        socket,
        underlay: overTcp("tls", raw),
        trust: new PeerTrust(socket, rules, host),
        closeTimeoutMs: 2000,
        gone: () => {},
      }),
  });
}
