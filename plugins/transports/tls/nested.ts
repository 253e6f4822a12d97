/** Runs TLS inside another connection, so that a relay can neither read nor forge its data. */
import type { Duplex } from "node:stream";
import type { TLSSocket } from "node:tls";
import type { Connection } from "../../../core/mod.ts";
import { attempt, type AttemptOptions } from "../../shared/network/dialling.ts";
import type { Underlay } from "./connection.ts";
import { protocolName, type TlsContext } from "./context.ts";
import { plain } from "./reads.ts";
import { nodeStream, nodeTls } from "../../shared/node/builtins.ts";

interface NestedOptions extends Omit<AttemptOptions, "address"> {
  readonly role: "dialer" | "acceptor";
  readonly context: TlsContext;
  /** Creates the connection after the handshake. */
  readonly wrap: (socket: TLSSocket, underlay: Underlay) => Connection;
}

/** See `Transport.secure`. */
export async function handshakeOver(
  carrier: Connection,
  options: NestedOptions,
): Promise<Connection> {
  const { transport, localAddress, remoteAddress, via } = carrier;
  const underlay: Underlay = {
    transport,
    localAddress,
    remoteAddress,
    via,
    flow: { start: () => carrier.resume(), stop: () => carrier.pause() },
    // Cannot use the shared read buffer, which still holds the carrier's own bytes.
    receive: (socket, data) => void socket.on("data", (bytes) => data(plain(bytes))),
  };
  const { context, timeoutMs: handshakeTimeout } = options;
  // Certificates are verified by authenticate(), as over TCP.
  const both = { ALPNProtocols: [protocolName], rejectUnauthorized: false };
  const stream = streamOf(carrier);
  try {
    return await attempt<Connection>({ ...options, address: remoteAddress }, (attempt) => {
      const secured = (socket: TLSSocket) => {
        socket.once("close", () => stream.destroy());
        if (attempt.signal.aborted) socket.destroy();
        else attempt.succeed(options.wrap(socket, underlay));
      };
      stream.on("error", attempt.fail);
      stream.once("close", () => attempt.fail(new Error("the peer closed the connection")));
      if (options.role === "acceptor") {
        nodeTls().createServer(
          { ...both, ...context.options, requestCert: true, handshakeTimeout },
          secured,
        )
          .on("tlsClientError", attempt.fail).emit("connection", stream);
        return;
      }
      const socket = nodeTls().connect({
        ...both,
        socket: stream,
        secureContext: context.secure,
        minVersion: context.options.minVersion,
        checkServerIdentity: () => undefined,
      });
      socket.on("error", attempt.fail).once("secureConnect", () => secured(socket));
    });
  } catch (error) {
    stream.destroy();
    throw error;
  }
}

/**
 * Wraps a connection as a stream for node:tls. That reads without bound, so backpressure is applied
 * at the carrier.
 */
function streamOf(carrier: Connection): Duplex {
  const stream = new (nodeStream().Duplex)({
    allowHalfOpen: false,
    read() {},
    write: (bytes, _encoding, written) => carrier.write(bytes, written),
    final(done) {
      carrier.close();
      done();
    },
    destroy(error, done) {
      carrier.destroy();
      done(error);
    },
  });
  // The carrier may be broken already, so that no handshake starts and listens for errors.
  stream.on("error", () => {});
  carrier.open({
    data: (bytes) => void stream.push(bytes.slice()),
    closed: (error) => void (error === undefined ? stream.push(null) : stream.destroy(error)),
  });
  return stream;
}
