/** The dialling side of `quic`: one session per address, and a new stream for every dial. */
import { isIPv6 } from "node:net";
import {
  type Connection,
  isLoopback,
  MycnetError,
  onAbort,
  orAborted,
  parseHostPort,
} from "../../../core/mod.ts";
import { attempt, resolveHostPort } from "../../shared/network/dialling.ts";
import { bootstrapCa, bootstrapName } from "./certificate.ts";
import { QuicConnection, type QuicContext } from "./connection.ts";
import { receiveGreeting } from "./greeting.ts";
import { receiveVerdict, sendProof } from "./handshake.ts";
import { maxStreams, quicOptions, Session } from "./session.ts";
import { parkDialEndpoint, takeDialEndpoint } from "./socket.ts";
import { MalformedHandshake } from "./stream.ts";

/** Deno reports no ICMP errors, so an address counts as unreachable after this silence, in ms. */
const answerMs = 3000;
/** When further connection attempts start, in ms. QUIC itself repeats a lost packet only after 1 s. */
const hedgesMs = [250, 700];
/** How long a dial waits for an answer on an existing session, in ms, plus its measured handshake. */
const silenceMs = 300;
/** Also lets the listener learn the dialer's new address when only the listener has data to send. */
const keepAliveMs = 1000;
const maxPins = 1024;
/** The most connection attempts in flight. Deno cannot cancel them; they end by timeout. */
const maxAttempts = 4096;

/** An outbound session. */
interface Outbound {
  readonly session: Session;
  /** `ip:port`. */
  readonly target: string;
  readonly pin: Uint8Array;
  /** From the listener's greeting, if it sent one. */
  seed?: Uint8Array | undefined;
  /** How long the last handshake on it took, in ms. */
  handshakeMs: number;
  /** The number of handshakes in flight. */
  handshakes: number;
}

class NoAnswer extends Error {}

/** Opens sessions and streams. */
export class QuicDialer implements AsyncDisposable {
  readonly #context: QuicContext;
  readonly #stopping = new AbortController();
  /** By local host. They are not the listener's, so that they can close. */
  readonly #endpoints = new Map<string, Deno.QuicEndpoint>();
  readonly #sessions = new Set<Outbound>();
  /** The session that takes new streams, by target. */
  readonly #current = new Map<string, Outbound>();
  readonly #connecting = new Map<string, Promise<Connection>>();
  readonly #attempts = new Set<Promise<unknown>>();
  /** The last pin of each target. It saves a connection, but confers no trust. */
  readonly #pins = new Map<string, Uint8Array>();
  readonly #caCerts = [bootstrapCa()];

  constructor(context: QuicContext) {
    this.#context = context;
  }

  /** See `Transport.dial`. */
  dial(address: string, options: { signal: AbortSignal; timeoutMs: number }): Promise<Connection> {
    const { host } = this.#context;
    return attempt({ ...options, host, address: `quic://${address}` }, (attempt) => {
      const { signal } = attempt;
      this.#stopping.signal.throwIfAborted();
      resolveHostPort(address, { ...options, host, signal }).then(async (found) => {
        const target = found.find((it) => !it.startsWith("[")) ?? found[0]!;
        const connection = await this.#open(target.replace(/^:/, "127.0.0.1:"), signal);
        if (!attempt.succeed(connection)) connection.destroy();
      }).catch(attempt.fail);
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopping.abort(new Error("the transport has stopped"));
    const sessions = [...this.#sessions].map((it) => it.session);
    for (const session of sessions) session.close("the node is stopping");
    for (const [hostname, endpoint] of this.#endpoints) {
      // Only closing its endpoint ends a connection attempt.
      if (this.#attempts.size > 0) endpoint.close();
      else parkDialEndpoint(hostname, endpoint);
    }
    this.#endpoints.clear();
    const closed = sessions.map((it) => it.closed);
    await Promise.allSettled([...closed, ...this.#attempts, ...this.#connecting.values()]);
    await this.#context.host.barrier(); // Lets Deno send the closing packets.
  }

  async #open(target: string, signal: AbortSignal): Promise<Connection> {
    while (true) {
      signal.throwIfAborted();
      this.#stopping.signal.throwIfAborted();
      const current = this.#current.get(target);
      if (current !== undefined) {
        if (current.session.size >= maxStreams) throw new Error(`${maxStreams} links are open`);
        try {
          return await this.#addStream(current, silenceMs + current.handshakeMs);
        } catch {
          this.#retire(current);
          continue;
        }
      }
      const pending = this.#connecting.get(target);
      if (pending === undefined) break;
      await pending;
    }
    const connecting = this.#connect(target).finally(() => this.#connecting.delete(target));
    this.#connecting.set(target, connecting);
    return await connecting;
  }

  /** Opens a session and its first stream. */
  async #connect(target: string): Promise<Connection> {
    const outbound = await this.#reconnect(target) ??
      await this.#connectPinned(target, await this.#fetchPin(target));
    const { session, pin } = outbound;
    this.#pins.set(target, pin);
    if (this.#pins.size > maxPins) this.#pins.delete(this.#pins.keys().next().value!);
    try {
      const { handshakeTimeoutMs } = this.#context;
      const greeting = await this.#answered(receiveGreeting(session.quic), handshakeTimeoutMs);
      outbound.seed = greeting?.seed;
      const connection = await this.#addStream(outbound, handshakeTimeoutMs, true);
      if (this.#current.get(target) === outbound) this.#closePredecessors(outbound);
      return connection;
    } catch (error) {
      session.close("the handshake failed");
      throw error;
    }
  }

  /** Connects with the remembered pin. Undefined if there is none, or the peer has a new one. */
  async #reconnect(target: string): Promise<Outbound | undefined> {
    const pin = this.#pins.get(target);
    if (pin === undefined) return undefined;
    this.#pins.delete(target);
    try {
      return await this.#connectPinned(target, pin);
    } catch (error) {
      if (error instanceof NoAnswer) throw error;
      return undefined;
    }
  }

  /** Another listener has authenticated at this address, so the sessions with the old one are dead. */
  #closePredecessors({ target, pin }: Outbound): void {
    for (const it of this.#sessions) {
      if (it.target !== target || it.pin.toHex() === pin.toHex()) continue;
      it.session.close("the peer has restarted");
    }
  }

  async #fetchPin(target: string): Promise<Uint8Array> {
    const { host, handshakeTimeoutMs } = this.#context;
    const options = { serverName: bootstrapName, caCerts: this.#caCerts, maxIdleTimeout: answerMs };
    const session = new Session(host, await this.#connectQuic(target, options), answerMs);
    try {
      const greeting = await this.#answered(receiveGreeting(session.quic), handshakeTimeoutMs);
      if (greeting !== undefined) return greeting.pin;
      const stream = await session.open();
      const answer = stream.send().then(() => stream.receive());
      const [pin] = await this.#answered(answer, handshakeTimeoutMs);
      if (pin?.length !== 32) throw new MalformedHandshake("the pin must have 32 bytes");
      return pin;
    } finally {
      session.close("done");
      await session.closed;
    }
  }

  async #connectPinned(target: string, pin: Uint8Array): Promise<Outbound> {
    const quic = await this.#connectQuic(target, pinnedOptions(pin));
    const session = new Session(this.#context.host, quic, this.#context.idleTimeoutMs);
    const outbound = { session, target, pin, handshakeMs: 0, handshakes: 0 };
    this.#sessions.add(outbound);
    session.closed.then(() => {
      this.#sessions.delete(outbound);
      this.#retire(outbound);
    });
    return outbound;
  }

  /** Completes a TLS handshake. Attempts that finish after the first are closed. */
  async #connectQuic(
    target: string,
    options: Partial<Deno.ConnectQuicOptions<false>>,
  ): Promise<Deno.QuicConn> {
    this.#stopping.signal.throwIfAborted();
    if (this.#attempts.size >= maxAttempts) {
      throw new MycnetError("timeout", `${maxAttempts} QUIC connection attempts are unanswered`);
    }
    const { host: hostname, port } = parseHostPort(target);
    const endpoint = this.#endpointFor(hostname);
    const first = Promise.withResolvers<Deno.QuicConn>();
    let isOver = false;
    const connect = async (): Promise<void> => {
      const quic = await Deno.connectQuic<false>({
        ...{ ...quicOptions, maxConcurrentBidirectionalStreams: 0, ...options },
        maxConcurrentUnidirectionalStreams: 1, // For the greeting.
        ...{ keepAliveInterval: keepAliveMs, hostname, port, endpoint },
      });
      if (!isOver) {
        isOver = true;
        return first.resolve(quic);
      }
      quic.close({ closeCode: 0, reason: "not needed" });
      await quic.closed;
    };
    const start = (): void => {
      const running = connect().catch(first.reject).finally(() => this.#attempts.delete(running));
      this.#attempts.add(running);
    };
    using timers = new DisposableStack();
    for (const ms of hedgesMs) timers.use(this.#context.host.after(ms, start));
    start();
    try {
      return await this.#answered(first.promise, answerMs);
    } finally {
      isOver = true;
    }
  }

  #endpointFor(host: string): Deno.QuicEndpoint {
    // Loopback has its own endpoint, so that `--allow-net=127.0.0.1` is enough for a local cluster.
    const [loopback, wildcard] = isIPv6(host) ? ["::1", "::"] : ["127.0.0.1", "0.0.0.0"];
    const hostname = isLoopback(host) ? loopback : wildcard;
    const endpoint = this.#endpoints.get(hostname) ?? takeDialEndpoint(hostname);
    this.#endpoints.set(hostname, endpoint);
    return endpoint;
  }

  /** Opens and authenticates a stream. @param firstAnswerMs how long the first answer may take. */
  async #addStream(
    outbound: Outbound,
    firstAnswerMs: number,
    isFirst = false,
  ): Promise<Connection> {
    const context = this.#context;
    const { host, handshakeTimeoutMs } = context;
    const { session, pin, target } = outbound;
    const startedMs = host.now();
    const stream = await session.open();
    outbound.handshakes++;
    try {
      // A burst of early proofs would delay the first answers until the session seems silent.
      await host.barrier();
      const seed = outbound.handshakes === 1 ? outbound.seed : undefined;
      const request = sendProof(stream, context, { pin, seed }, target);
      const challenge = await this.#answered(request, firstAnswerMs);
      const answer = receiveVerdict(stream, context, challenge);
      const { trust, isMutual } = await this.#answered(answer, handshakeTimeoutMs);
      outbound.handshakeMs = host.now() - startedMs;
      if (!isMutual) this.#retire(outbound);
      else if (isFirst && session.failure === undefined) this.#current.set(target, outbound);
      const localAddress = session.localAddress(challenge.seenAs);
      return new QuicConnection({ context, session, stream, trust, localAddress });
    } catch (error) {
      session.release(stream);
      if (error instanceof NoAnswer) throw error;
      if (error instanceof MalformedHandshake) {
        session.close(error.message);
        throw error;
      }
      await host.barrier(); // The peer's reason for closing arrives after the failed read.
      throw session.failure ?? error;
    } finally {
      outbound.handshakes--;
    }
  }

  /** Opens no more streams on a session. Those that it has may still recover. */
  #retire(outbound: Outbound): void {
    if (this.#current.get(outbound.target) === outbound) this.#current.delete(outbound.target);
    outbound.session.idleMs = this.#context.closeTimeoutMs;
    outbound.session.watchIdle();
  }

  /** Waits for the peer. @throws {NoAnswer} after `ms`. */
  async #answered<T>(answer: Promise<T>, ms: number): Promise<T> {
    const { host } = this.#context;
    const over = new AbortController();
    const stopping = this.#stopping.signal;
    const silent = () => over.abort(new NoAnswer(`no answer over UDP within ${Math.round(ms)} ms`));
    // After a stall of this process, the answer may be waiting in the socket.
    using _timer = host.after(ms, () => void host.barrier().then(silent));
    using _stop = onAbort(stopping, () => over.abort(stopping.reason));
    return await orAborted(answer, over.signal);
  }
}

/** Returns the options that make Deno accept only the certificate with this hash. */
export function pinnedOptions(pin: Uint8Array): { readonly serverName: string } {
  const hex = pin.toHex();
  const options = {
    // Deno resumes TLS sessions by server name, without checking a certificate. With a name for each
    // pin, only sessions that were verified against that pin are resumed.
    serverName: `${hex.slice(0, 32)}.${hex.slice(32)}.mycnet.invalid`,
    // This is WebTransport's option, missing from the types of `connectQuic`. If Deno ignored it,
    // every handshake would fail, because no certificate has the name above.
    serverCertificateHashes: [{ algorithm: "sha-256", value: pin }],
  };
  return options;
}
