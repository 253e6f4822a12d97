/** The connection beneath a link, which outlives the transport connections that carry it. */
import { channelMagic, ResumableStream } from "@mycnet/protocols/resume";
import type { Connection, ConnectionHandlers } from "../../../../core/mod.ts";
import { type ConnectionConsumer, SwitchableConnection } from "./switchable_connection.ts";

const replayBytes = 256 * 1024;

/** Supervises a connection while its peer has path channels. */
export interface ConnectionSupervisor {
  /** True while there are path channels, or they may return, so that written bytes are kept. */
  readonly protecting: boolean;
  /** True while they answer. Otherwise a full buffer is dropped, rather than block the link. */
  readonly answering: boolean;
  /** The number of unacknowledged bytes at which the writer waits. */
  readonly bufferBytes: number;
  /** The number of received bytes after which the peer needs an acknowledgement. */
  readonly ackBytes: number;
  /** Sends an acknowledgement now. */
  acknowledge(): void;
  /** Reports that the carrier has closed. Returns true if the link may still be resumed. */
  lost(connection: ResumableConnection): boolean;
}

/**
 * A connection whose carrier can be replaced. Without a guardian it keeps only its latest bytes.
 *
 * The addresses, the transport and the authentication are those of the current carrier.
 */
export class ResumableConnection implements Connection {
  readonly stream: ResumableStream = new ResumableStream();
  guardian: ConnectionSupervisor | undefined;
  /** The count of received bytes that the peer was last told. */
  acknowledged = 0;
  /** The count of bytes that the peer last reported as received. */
  delivered = 0;
  /** True if the peer is not reading, according to its last echo. */
  isPeerPaused = false;
  /** True once the peer has said that it closed the link. */
  peerEnded = false;
  /** True if the connection turned out to be a path channel, and was never a link. */
  diverted = false;
  #carrier: SwitchableConnection | undefined;
  #current: Connection;
  #handlers: ConnectionHandlers | undefined;
  #written: (() => void) | undefined;
  #lostWith: Error | undefined;
  #moving = false;
  #paused = false;
  #closing: "wanted" | "started" | undefined;
  #over = false;
  #divert: ((carrier: SwitchableConnection, bytes: Uint8Array) => Promise<void>) | undefined;
  /** How many bytes of the channel magic number have arrived. */
  #matched = 0;
  readonly #user: ConnectionConsumer = {
    data: (bytes) => this.#divert === undefined ? this.#data(bytes) : this.#sniff(bytes),
    closed: (error) => this.#lost(error),
    drained: () => this.pump(),
  };

  /**
   * @param divert takes an inbound connection that starts as a path channel. The connection counts
   * as a link in its handshake, with the same limits, until the promise resolves.
   */
  constructor(
    connection: Connection,
    divert?: (carrier: SwitchableConnection, bytes: Uint8Array) => Promise<void>,
  ) {
    this.#current = connection;
    this.#carrier = new SwitchableConnection(connection);
    this.#divert = divert;
  }

  get transport(): string {
    return this.#current.transport;
  }

  get localAddress(): string {
    return this.#current.localAddress;
  }

  get remoteAddress(): string {
    return this.#current.remoteAddress;
  }

  get via(): string | undefined {
    return this.#current.via;
  }

  get authentication(): Connection["authentication"] {
    return this.#current.authentication;
  }

  get encryption(): Connection["encryption"] {
    return this.#current.encryption;
  }

  /** True while it has no carrier, and waits for a new one. */
  get detached(): boolean {
    return this.#carrier === undefined && !this.#over;
  }

  /** True while the link is not reading. */
  get paused(): boolean {
    return this.#paused;
  }

  /** True until either end has finished with the link. */
  get resumable(): boolean {
    return !this.#over && !this.peerEnded && this.#closing !== "started";
  }

  /** Set while the dialler waits for the reply to a request to move. */
  set moving(moving: boolean) {
    this.#moving = moving;
    if (!moving) this.pump();
  }

  distrust(): string | undefined {
    return this.#current.distrust?.();
  }

  open(handlers: ConnectionHandlers): void {
    this.#handlers = handlers;
    this.#carrier?.open(this.#user);
  }

  write(bytes: Uint8Array, written: () => void): void {
    if (this.#over || this.diverted) return;
    const { stream, guardian } = this;
    const carrier = this.#carrier;
    const direct = carrier !== undefined && !carrier.busy && stream.caughtUp;
    this.#written = written;
    const keeps = guardian?.protecting === true &&
      (guardian.answering || stream.buffered < guardian.bufferBytes);
    if (direct && !keeps && !this.#moving) stream.keepLatest(bytes);
    else stream.append(bytes, direct);
    if (direct) carrier.write(bytes);
  }

  pause(): void {
    this.#paused = true;
    this.#carrier?.connection.pause();
  }

  resume(): void {
    this.#paused = false;
    this.#carrier?.connection.resume();
  }

  close(): void {
    this.#closing ??= "wanted";
    this.pump();
  }

  destroy(): void {
    this.#closing = "started";
    this.#written = undefined;
    if (this.#carrier === undefined) this.abandon();
    else this.#carrier.connection.destroy();
  }

  /** Continues on another carrier, after the stream has switched. `rest` has arrived on it. */
  attach(carrier: SwitchableConnection, rest: Uint8Array): void {
    this.#carrier?.discard();
    this.#carrier = carrier;
    this.#current = carrier.connection;
    carrier.user = this.#user;
    if (this.#paused) carrier.connection.pause();
    this.pump();
    if (rest.length > 0) this.#data(rest);
  }

  /** Ends a detached connection with the error that closed its last carrier. */
  abandon(): void {
    if (!this.detached) return;
    this.#over = true;
    queueMicrotask(() => this.#handlers?.closed(this.#lostWith));
  }

  /**
   * Replays the bytes that the carrier has not sent, and resumes the writer if the buffer has
   * space.
   */
  pump(): void {
    const { stream, guardian } = this;
    const carrier = this.#carrier;
    if (carrier === undefined || carrier.busy || this.#closing === "started") return;
    if (!stream.caughtUp) return carrier.write(stream.replay(replayBytes));
    if (this.#closing === "wanted" && !this.#moving) {
      this.#closing = "started";
      carrier.connection.close();
    }
    const keeping = guardian !== undefined && (guardian.answering || this.#moving);
    if (keeping && stream.buffered >= guardian.bufferBytes) return;
    const written = this.#written;
    this.#written = undefined;
    written?.();
  }

  #data(bytes: Uint8Array): void {
    const { stream, guardian } = this;
    const fresh = stream.receive(bytes);
    if (guardian !== undefined && stream.received - this.acknowledged >= guardian.ackBytes) {
      guardian.acknowledge();
    }
    if (fresh.length > 0) this.#handlers!.data(fresh);
  }

  /** Distinguishes a link from a path channel by the first four bytes. */
  #sniff(bytes: Uint8Array): void {
    const divert = this.#divert!;
    const before = this.#matched;
    const head = bytes.subarray(0, channelMagic.length - before);
    if (head.some((byte, i) => byte !== channelMagic[before + i])) this.#divert = undefined;
    else this.#matched += head.length;
    if (this.#matched < channelMagic.length) return this.#data(bytes);
    const carrier = this.#carrier!;
    const all = new Uint8Array(before + bytes.length);
    all.set(channelMagic);
    all.set(bytes, before);
    this.diverted = true;
    void divert(carrier, all).then(() => {
      this.#carrier = undefined;
      this.abandon();
    });
  }

  #lost(error: Error | undefined): void {
    this.#carrier = undefined;
    this.#lostWith = error;
    if (this.resumable && this.guardian?.lost(this)) return;
    if (this.#over) return;
    this.#over = true;
    this.#handlers!.closed(error);
  }
}
