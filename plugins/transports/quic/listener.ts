/**
 * The listening side of `quic`.
 *
 * A session is unauthenticated until its first stream has proved a member's identity. Until then it
 * is limited to one stream, has a deadline, and counts towards `maxHandshakes`, like a TLS
 * handshake.
 */
import { type HostPort, isWildcard, networkOf, textOf, type Timer } from "../../../core/mod.ts";
import {
  type AcceptQueue,
  type PendingHandshake,
  PendingHandshakes,
} from "../../shared/network/listening.ts";
import { bootstrapName, createListenerCertificate } from "./certificate.ts";
import { QuicConnection, type QuicContext } from "./connection.ts";
import { type Greeting, greetingFieldBytes, sendGreeting } from "./greeting.ts";
import { challengeDialer } from "./handshake.ts";
import { maxStreams, quicOptions, Session } from "./session.ts";
import type { ListeningSocket } from "./socket.ts";
import { MalformedHandshake, type QuicStream } from "./stream.ts";

/** Maximum unauthenticated sessions, apart from brief bursts. */
export const maxHandshakes = 256;
/** How many sessions one node may have here. Above it, its oldest is closed. */
export const maxSessionsPerPeer = 16;
/** How long stopping waits for the pending accept to return, in ms. */
const wakeMs = 1000;

/** An inbound session. */
interface Inbound extends PendingHandshake {
  readonly session: Session;
  readonly greeting: Greeting;
  readonly deadline: Timer;
  /** The number of steps so far: the first packet, the TLS handshake, then each stream. */
  steps: number;
  /** The id of the node that authenticated the first stream. */
  peer?: string;
  /** True after a rejected stream. The session then only finishes the streams that it has. */
  isDraining?: boolean;
}

/** Accepts sessions and authenticates their streams. */
export class QuicListener implements AsyncDisposable {
  /** The host as configured, with the real port. */
  readonly bound: HostPort;
  readonly #context: QuicContext;
  readonly #socket: ListeningSocket;
  readonly #queue: AcceptQueue;
  readonly #pin: Uint8Array;
  readonly #unauthenticated: PendingHandshakes;
  readonly #inbound = new Map<Inbound, Promise<void>>();
  readonly #accepting: Promise<void>;
  #isStopping = false;

  constructor(context: QuicContext, socket: ListeningSocket, host: string, queue: AcceptQueue) {
    this.#context = context;
    this.#socket = socket;
    this.#queue = queue;
    this.bound = { host, port: socket.endpoint.addr.port };
    this.#unauthenticated = new PendingHandshakes(context.host, () => maxHandshakes);
    const { cert, key, pin } = createListenerCertificate();
    this.#pin = pin;
    // QUIC returns the credit of closed streams in batches, hence the margin.
    const maxConcurrentBidirectionalStreams = maxStreams * 1.25;
    this.#accepting = this.#accept(
      socket.listen({ ...quicOptions, cert, key, maxConcurrentBidirectionalStreams }),
    );
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopping = true;
    for (const { session } of this.#inbound.keys()) session.close("the node is stopping");
    this.#unauthenticated[Symbol.dispose]();
    await Promise.all([this.#stopAccepting(), ...this.#inbound.values()]);
  }

  /** Only a connection attempt ends a pending accept without closing the endpoint for good. */
  async #stopAccepting(): Promise<void> {
    const { endpoint } = this.#socket;
    const { hostname: bound, port } = endpoint.addr;
    const hostname = isWildcard(bound) ? "127.0.0.1" : bound;
    let isClosed = false;
    const close = (): void => {
      isClosed = true;
      endpoint.close();
    };
    using _ = this.#context.host.after(wakeMs, close);
    // From the listening endpoint itself, because Deno would keep the descriptor of a new one.
    const options = { ...quicOptions, hostname, port, serverName: bootstrapName, endpoint };
    const waking = Promise.try(() => Deno.connectQuic<false>(options)).catch(() => {});
    await Promise.all([this.#accepting, waking]);
    if (isClosed) await this.#socket.close();
    else this.#socket.park();
    await this.#context.host.barrier();
  }

  async #accept(listener: Deno.QuicListener): Promise<void> {
    while (true) {
      // This fails only when the endpoint is closed.
      const incoming = await listener.incoming().catch(() => undefined);
      if (incoming === undefined) return;
      try {
        // Only `zeroRtt` gives access to a connection during its TLS handshake, to count and close it.
        if (!this.#isStopping) this.#admit(incoming.accept({ zeroRtt: true }));
        // Reading the address refuses the attempt. That of `#stopAccepting` is the last.
        else if (incoming.remoteAddr.port === this.bound.port) return;
      } catch (error) {
        this.#context.host.log.debug("QUIC handshake failed", { error: textOf(error) });
      }
    }
  }

  #admit(quic: Deno.QuicConn): void {
    const { host, handshakeTimeoutMs, idleTimeoutMs } = this.#context;
    // The dialer closes idle sessions. This longer limit is for one that does not.
    const session = new Session(host, quic, handshakeTimeoutMs + 2 * idleTimeoutMs);
    const late = `not authenticated within ${handshakeTimeoutMs} ms`;
    const inbound: Inbound = {
      session,
      greeting: { pin: this.#pin, seed: host.randomBytes(greetingFieldBytes) },
      deadline: host.after(handshakeTimeoutMs, () => this.#refuse(session, late)),
      steps: 1,
      from: networkOf(quic.remoteAddr.hostname),
      progress: () => inbound.steps,
      leave: () => this.#refuse(session, "too many unauthenticated connections"),
    };
    const served = this.#serve(inbound).catch(() => {}).then(() => session.closed).then(() => {
      inbound.deadline[Symbol.dispose]();
      this.#unauthenticated.delete(inbound);
      this.#inbound.delete(inbound);
    });
    this.#inbound.set(inbound, served);
    this.#unauthenticated.enter(inbound);
  }

  async #serve(inbound: Inbound): Promise<void> {
    const { session } = inbound;
    sendGreeting(session.quic, inbound.greeting).catch(() => {}); // The session reports a close.
    await session.quic.handshake;
    inbound.steps++;
    let streams = 0;
    for await (const raw of session.quic.incomingBidirectionalStreams) {
      const stream = session.adopt(raw);
      if (++streams > 1 && inbound.peer === undefined) {
        this.#refuse(session, "a second stream was opened before authentication");
      }
      inbound.steps++;
      if (session.failure !== undefined || inbound.isDraining) session.release(stream);
      else void this.#authenticate(inbound, stream);
    }
  }

  /** Runs the handshake of one stream. Never rejects. */
  async #authenticate(inbound: Inbound, stream: QuicStream): Promise<void> {
    const { session } = inbound;
    const context = this.#context;
    using _ = context.host.after(context.handshakeTimeoutMs, () => session.release(stream));
    try {
      if (session.quic.serverName === bootstrapName) {
        await stream.receive();
        await stream.send(this.#pin);
        return session.release(stream);
      }
      const { trust, seenAs } = await challengeDialer(
        stream,
        context,
        inbound.greeting,
        session.remoteAddress,
        (authentication) => {
          if (authentication.kind !== "verified") inbound.isDraining = true;
          else if (inbound.peer === undefined) this.#promote(inbound, authentication.principal.id);
        },
      );
      const localAddress = session.localAddress(inbound.isDraining ? "" : seenAs);
      const gone = this.#queue.forget.bind(this.#queue);
      this.#queue.push(new QuicConnection({ context, session, stream, trust, localAddress, gone }));
    } catch (error) {
      session.release(stream);
      if (error instanceof MalformedHandshake) this.#refuse(session, error.message);
    }
  }

  #promote(inbound: Inbound, peer: string): void {
    inbound.peer = peer;
    inbound.deadline[Symbol.dispose]();
    this.#unauthenticated.delete(inbound);
    const others = [...this.#inbound.keys()]
      .filter((it) => it !== inbound && it.peer === peer && it.session.failure === undefined);
    if (others.length < maxSessionsPerPeer) return;
    const { session } = others.find((it) => it.session.size === 0) ?? others[0]!;
    this.#refuse(session, `more than ${maxSessionsPerPeer} connections from one node`);
  }

  #refuse(session: Session, reason: string): void {
    if (session.failure !== undefined) return;
    const { remoteAddress } = session;
    this.#context.host.log.debug("Closed a QUIC connection", { remoteAddress, reason });
    session.close(reason);
  }
}
